package dashboard

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/internal/report"
)

const (
	pathNodes      = "/api/v1/nodes"
	pathDaemonSets = "/apis/apps/v1/daemonsets"
)

const (
	// looksAgain is after what time daemon sets are asked about again that have pods on their way: one that does not start in time
	// changes nothing that is watched.
	looksAgain = 5 * time.Second
	// atOnce is how many daemon sets are asked about at the same time.
	atOnce = 2
	// share says for which part of the time a daemon set that changes all the time is asked about: a third.
	share = 3
	// gathers is the time between messages to browsers while changes keep coming: those that come meanwhile are sent together.
	gathers = 50 * time.Millisecond
	// saved is how much unused time counts for later: so the first changes after a quiet time are shown at once.
	saved = 500 * time.Millisecond
	// maxRetry is the longest time between attempts to reach the API.
	maxRetry = 10 * time.Second
)

// watcher follows the Nodes and DaemonSets of the fleet. One goroutine, that of run, owns its state; others use do.
type watcher struct {
	api     API
	show    func(*picture) bool // it reports whether anything was new
	changes chan func()

	nodes   map[string]corev1.Node
	hosts   *hosts // nil if they have changed
	sets    map[string]*followed
	trouble string
	warning string // that Secrets are unprotected
	asking  int

	diagnosed *hosts // those whose problems details has
	details   details
}

// hosts is what the picture has of the Nodes.
type hosts struct {
	names   []string // sorted
	letters string
	labels  map[string]label
	sum     *report.Status
}

// followed is a daemon set, with the last answer why its hosts are as they are.
type followed struct {
	ds      *appsv1.DaemonSet
	due     bool // it has changed since it was asked about
	asking  bool // an answer is on its way
	pace    pace // of questions
	set     *set
	hosts   []string       // those of the set's cells
	lines   *report.Status // what the set adds to the status
	details details
}

// details has what the pods' own hosts report about their problems, by pod. Hosts send each other only the beginning.
type details map[string]detail

type detail struct {
	of report.Problem // it belongs to this reason and message, and to no later ones
	report.Diagnosis
}

// pace limits how often something is done.
type pace struct{ next time.Time } // it may be done then, or later

// use is called when it was done, with the time that each such thing gets.
func (p *pace) use(d time.Duration) {
	if earliest := time.Now().Add(-saved); p.next.Before(earliest) {
		p.next = earliest
	}
	p.next = p.next.Add(d)
}

func newWatcher(api API, show func(*picture) bool) *watcher {
	return &watcher{api: api, show: show, changes: make(chan func())}
}

// do runs a function in the loop.
func (w *watcher) do(ctx context.Context, change func()) {
	select {
	case w.changes <- change:
	case <-ctx.Done():
	}
}

func (w *watcher) run(ctx context.Context) {
	go follow(ctx, w, pathNodes, w.allNodes, w.nodeChanged)
	go follow(ctx, w, pathDaemonSets, w.allSets, w.setChanged)
	go w.followProtection(ctx)
	shown, again := time.NewTimer(time.Hour), time.NewTicker(looksAgain)
	defer shown.Stop()
	defer again.Stop()
	waits, messages := false, pace{}
	for {
		select {
		case <-ctx.Done():
			return
		case change := <-w.changes:
			change()
			if !waits {
				shown.Reset(time.Until(messages.next))
				waits = true
			}
		case <-shown.C:
			waits = false
			w.diagnoseHosts(ctx)
			if (w.nodes != nil && w.sets != nil || w.trouble != "") && w.show(w.picture()) {
				messages.use(gathers)
			}
		case <-again.C:
			for _, f := range w.sets {
				f.due = f.due || f.set != nil && strings.ContainsRune(f.set.Cells, cellChanging)
			}
		}
		w.ask(ctx)
	}
}

// follow lists a resource, and then watches it. It begins anew when the API does not know any more what has changed since.
func follow[T any](ctx context.Context, w *watcher, path string, all func([]T), one func(*T, bool)) {
	for retry := time.Duration(0); ctx.Err() == nil; retry = min(2*retry+time.Second, maxRetry) {
		var list struct {
			Metadata metav1.ListMeta `json:"metadata"`
			Items    []T             `json:"items"`
		}
		err := w.api.get(ctx, path, nil, &list)
		if err == nil {
			w.do(ctx, func() { w.trouble = ""; all(list.Items) })
			retry = 0
		}
		for version := list.Metadata.ResourceVersion; err == nil && ctx.Err() == nil; {
			began := time.Now()
			version, err = w.api.watch(ctx, path, version, func(e event) {
				object := new(T)
				if json.Unmarshal(e.Object, object) == nil { // an object that cannot be read is left as it was
					w.do(ctx, func() { one(object, e.Type == "DELETED") })
				}
			})
			sleep(ctx, time.Second-time.Since(began)) // a watch that does not last is not asked for all the time
		}
		if err != nil && !hasCode(err, http.StatusGone) {
			w.do(ctx, func() { w.trouble = err.Error() })
			sleep(ctx, retry)
		}
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

func (w *watcher) allNodes(nodes []corev1.Node) {
	w.nodes, w.hosts = map[string]corev1.Node{}, nil
	for i := range nodes {
		w.nodes[nodes[i].Name] = slim(&nodes[i])
	}
	w.askAll()
}

func (w *watcher) nodeChanged(n *corev1.Node, deleted bool) {
	_, known := w.nodes[n.Name]
	if deleted {
		delete(w.nodes, n.Name)
	} else {
		w.nodes[n.Name] = slim(n)
	}
	w.hosts = nil
	if known == deleted { // there is another host, or one less
		w.askAll()
	}
}

func (w *watcher) askAll() {
	for _, f := range w.sets {
		f.due = true
	}
}

// placeOn puts the cells of a daemon set in the order of the present hosts.
func (f *followed) placeOn(hosts []string) {
	if f.set == nil || slices.Equal(f.hosts, hosts) {
		return
	}
	cells := make(map[string]byte, len(f.hosts))
	for i, host := range f.hosts {
		cells[host] = f.set.Cells[i]
	}
	now := make([]byte, len(hosts))
	for i, host := range hosts {
		now[i] = cmp.Or(cells[host], cellUnknown)
	}
	moved := *f.set
	moved.Cells = string(now)
	f.set, f.hosts = &moved, hosts
}

func (w *watcher) allSets(sets []appsv1.DaemonSet) {
	old := w.sets
	w.sets = map[string]*followed{}
	for i := range sets {
		key := sets[i].Namespace + "/" + sets[i].Name
		if w.sets[key] = old[key]; w.sets[key] == nil {
			w.sets[key] = &followed{}
		}
		w.sets[key].ds, w.sets[key].due = &sets[i], true
	}
}

func (w *watcher) setChanged(ds *appsv1.DaemonSet, deleted bool) {
	key := ds.Namespace + "/" + ds.Name
	switch f := w.sets[key]; {
	case deleted:
		delete(w.sets, key)
	case f == nil:
		w.sets[key] = &followed{ds: ds, due: true}
	default:
		f.ds, f.due = ds, true
	}
}

// known returns the hosts as the picture has them.
func (w *watcher) known() *hosts {
	if w.hosts == nil {
		names := slices.Sorted(maps.Keys(w.nodes))
		nodes := make([]corev1.Node, len(names))
		for i, name := range names {
			nodes[i] = w.nodes[name]
		}
		h := &hosts{names: names, letters: lettersOf(nodes), labels: labelsOf(nodes), sum: report.New()}
		h.sum.AddHosts(nodes)
		h.sum.AddKeys(nodes)
		h.sum.AddDoors(nodes)
		w.hosts = h
	}
	return w.hosts
}

// ask asks about the daemon sets that are due: first about those that are not settled.
func (w *watcher) ask(ctx context.Context) {
	if w.nodes == nil {
		return
	}
	var due []*followed
	now := time.Now()
	for _, f := range w.sets {
		if f.due && w.allWell(f) {
			f.due = false
		}
		if f.due && !f.asking && !now.Before(f.pace.next) {
			due = append(due, f)
		}
	}
	slices.SortFunc(due, func(a, b *followed) int {
		if x, y := report.Settled(a.ds), report.Settled(b.ds); x != y {
			return map[bool]int{true: 1, false: -1}[x]
		}
		return cmp.Compare(a.ds.Name, b.ds.Name)
	})
	for _, f := range due[:min(len(due), atOnce-w.asking)] {
		w.asking++
		f.asking, f.due = true, false
		go w.askWhy(ctx, f, f.ds.Namespace, f.ds.Name)
	}
}

// allWell reports whether the counts of a daemon set say that it is available on every host. Then they are the whole answer: that of the API
// would take a line for each host.
func (w *watcher) allWell(f *followed) bool {
	n, all := f.ds.Status, int32(len(w.nodes))
	if f.asking || !report.Settled(f.ds) || n.DesiredNumberScheduled != all || n.NumberAvailable != all || n.UpdatedNumberScheduled != all {
		return false
	}
	hosts := w.known()
	if hosts.sum.Hosts.NotHeard > 0 {
		return false
	}
	f.hosts, f.details, f.lines = hosts.names, nil, report.New()
	f.set = &set{
		Key: f.ds.Namespace + "/" + f.ds.Name, Cells: strings.Repeat(string(cellAvailable), len(hosts.names)),
		Rollout: daemonset.WhyRollout{State: daemonset.RolloutComplete, Desired: all, Updated: all, Available: all},
	}
	return true
}

func (w *watcher) askWhy(ctx context.Context, f *followed, namespace, name string) {
	began := time.Now()
	why := &daemonset.Why{}
	err := w.api.get(ctx, whyPath(namespace, name), url.Values{"omit": {"well"}}, why)
	took := time.Since(began)
	w.do(ctx, func() {
		w.asking--
		f.asking = false
		f.pace.use(share * took)
		switch {
		case err == nil:
			w.trouble = ""
			w.answered(ctx, f, why)
		case !hasCode(err, http.StatusNotFound): // it was deleted just now
			w.trouble, f.due, f.pace.next = err.Error(), true, time.Now().Add(looksAgain)
		}
		if rest := time.Until(f.pace.next); rest > 0 {
			time.AfterFunc(rest, func() { w.do(ctx, func() {}) }) // it may be due again by then
		}
	})
}

func whyPath(namespace, name string) string {
	return "/apis/picket.io/v1/namespaces/" + namespace + "/daemonsets/" + name + "/why"
}

func podPath(namespace, name string) string {
	return "/api/v1/namespaces/" + namespace + "/pods/" + name
}

// answered takes the answer about a daemon set.
func (w *watcher) answered(ctx context.Context, f *followed, why *daemonset.Why) {
	f.hosts = w.known().names
	index := make(map[string]int, len(f.hosts))
	for i, host := range f.hosts {
		index[host] = i
	}
	now := time.Now()
	f.set = newSet(why, index, now)
	f.lines = report.New()
	f.lines.AddDaemonSet(f.ds, withoutStarts(why, now))
	f.lines.Problems = slices.DeleteFunc(f.lines.Problems, func(p report.Problem) bool { return p.Reason == daemonset.RolloutProgressing })
	w.diagnose(ctx, &f.details, f.lines.Problems)
}

// diagnoseHosts requests the details of the pods that the hosts' conditions are about, if the hosts have changed.
func (w *watcher) diagnoseHosts(ctx context.Context) {
	if w.nodes != nil && w.known() != w.diagnosed {
		w.diagnosed = w.known()
		w.diagnose(ctx, &w.details, w.diagnosed.sum.Problems)
	}
}

// diagnose replaces details by those of the problems. It keeps each until the pod's host has answered again.
func (w *watcher) diagnose(ctx context.Context, into *details, problems []report.Problem) {
	before, now := *into, details{}
	*into = now
	for _, p := range problems {
		if p.Pod == "" || len(now) == maxDetails {
			continue
		}
		if now[p.Pod] = before[p.Pod]; !now[p.Pod].isOf(p) {
			now[p.Pod] = detail{of: p}
		}
		go func() {
			d := detail{p, report.Diagnose(podReader{w.api}, p.Namespace, p.Pod)}
			w.do(ctx, func() {
				if d.Message != "" && (*into)[p.Pod].isOf(p) {
					(*into)[p.Pod] = d
				}
			})
		}()
	}
}

func (d detail) isOf(p report.Problem) bool {
	return d.of.Reason == p.Reason && d.of.Message == p.Message
}

// maxDetails is the number of pods of a daemon set whose own hosts are asked for the full reason.
const maxDetails = 5

// picture returns the fleet as it is known now.
func (w *watcher) picture() *picture {
	if w.nodes == nil || w.sets == nil {
		return &picture{Sets: []*set{}, Trouble: w.trouble}
	}
	h := w.known()
	p := &picture{Hosts: h.names, Labels: h.labels, Nodes: h.letters, Sets: []*set{}, Trouble: w.trouble}
	p.Sum = &summary{Hosts: h.sum.Hosts, Doors: h.sum.Doors, Warning: w.warning, Problems: problemsOf(h.sum.Problems, w.details)}
	for _, key := range slices.Sorted(maps.Keys(w.sets)) {
		f := w.sets[key]
		f.placeOn(h.names)
		if f.set == nil {
			p.Sets = append(p.Sets, &set{Key: key, Cells: strings.Repeat(string(cellUnknown), len(h.names))})
			continue
		}
		p.Sets = append(p.Sets, f.set)
		p.Sum.Problems = append(p.Sum.Problems, problemsOf(f.lines.Problems, f.details)...)
	}
	p.Sum.OK = len(p.Sum.Problems) == 0
	return p
}

// maxNamed is how many hosts of a problem are named.
const maxNamed = 12

func problemsOf(all []report.Problem, details details) []problem {
	out := []problem{}
	for _, p := range all {
		q := problem{Problem: p, Count: len(p.Hosts), Pod: p.Pod}
		if d := details[p.Pod]; d.isOf(p) {
			q.Complete(d.Diagnosis)
		}
		q.Hosts = p.Hosts[:min(len(p.Hosts), maxNamed)]
		out = append(out, q)
	}
	return out
}
