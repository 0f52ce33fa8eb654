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
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/prune"
	"github.com/picketd/picket/internal/sys/chans"
)

const (
	// resyncInterval is how often the daemon sets that can change without a watch event are fetched again.
	resyncInterval = 5 * time.Second
	// maxWhyRequests limits concurrent requests for the state of a daemon set's hosts.
	maxWhyRequests = 2
	// whyPacingFactor limits the requests for a constantly changing daemon set to a third of the time.
	whyPacingFactor = 3
	// batchInterval is the time between messages to browsers during continuous changes.
	batchInterval = 50 * time.Millisecond
	// burstCredit is how much idle time a pacer accumulates, so that the first changes after a quiet period are not delayed.
	burstCredit = 500 * time.Millisecond
	// maxRetryDelay is the longest time between attempts to reach the API.
	maxRetryDelay = 10 * time.Second
)

// watcher watches the Nodes, DaemonSets and Jobs of the fleet. The goroutine of run owns its state; other goroutines call do.
type watcher struct {
	api     API
	publish func(*snapshot) bool // reports whether anything has changed
	changes chan func()

	nodes    map[string]corev1.Node
	hosts    *hostIndex // nil after the Nodes have changed
	sets     map[string]*watchedSet
	jobs     map[string]batchv1.Job
	fleet    string // its name
	apiError string
	level    *fleetlevel.Status // nil if it is not known
	inFlight int
	details  details // of the hosts' problems

	prunable     *prune.Result
	imagesAtRisk []whyinfo.FleetImage
}

// hostIndex holds the parts of a snapshot that are derived from the Nodes.
type hostIndex struct {
	names   []string      // sorted
	nodes   []corev1.Node // in the same order
	letters string
	labels  map[string]label
}

// watchedSet is a daemon set with the last known state of its hosts.
type watchedSet struct {
	ds       *appsv1.DaemonSet
	stale    bool // the daemon set has changed since the last request
	inFlight bool // a request is in progress
	pacer    pacer
	row      *daemonSetRow
	hosts    []string         // the hosts of the row's cells
	input    report.DaemonSet // for the health report; as old as row
	details  details
	evidence evidence
	// awaitsEvidence is set while a request for the evidence is in progress.
	awaitsEvidence bool
	// validated is the last version whose overrides were valid.
	validated *appsv1.DaemonSet
	// firstSeen has, by host, when the watcher first saw a starting pod for which the host reports no time.
	firstSeen map[string]time.Time
}

// pacer limits the rate of an operation, which may run at next or later.
type pacer struct{ next time.Time }

// charge records one run of the operation, which uses d of the budget.
func (p *pacer) charge(d time.Duration) {
	p.next = instant.Max(p.next, time.Now().Add(-burstCredit))
	p.next = p.next.Add(d)
}

func newWatcher(api API, publish func(*snapshot) bool) *watcher {
	return &watcher{api: api, publish: publish, changes: make(chan func())}
}

// do runs change on the watcher's goroutine.
func (w *watcher) do(ctx context.Context, change func()) {
	select {
	case w.changes <- change:
	case <-ctx.Done():
	}
}

func (w *watcher) run(ctx context.Context) {
	go listAndWatch(ctx, w, pathNodes, w.replaceNodes, w.nodeChanged)
	go listAndWatch(ctx, w, pathDaemonSets, w.replaceSets, w.setChanged)
	go listAndWatch(ctx, w, pathJobs, w.replaceJobs, w.jobChanged)
	go w.pollHold(ctx)
	go w.fetchFleetName(ctx)
	go w.pollNotes(ctx)
	publishTimer, resync := time.NewTimer(time.Hour), time.NewTicker(resyncInterval)
	defer publishTimer.Stop()
	defer resync.Stop()
	scheduled, messages := false, pacer{}
	for {
		select {
		case <-ctx.Done():
			return
		case change := <-w.changes:
			change()
			if !scheduled {
				publishTimer.Reset(time.Until(messages.next))
				scheduled = true
			}
		case <-publishTimer.C:
			scheduled = false
			began := time.Now()
			if ((w.nodes != nil && w.sets != nil && w.jobs != nil) || w.apiError != "") && w.publish(w.buildSnapshot(ctx)) {
				messages.charge(batchInterval)
			}
			messages.charge(4 * time.Since(began)) // a large report takes at most a fifth of a processor
		case <-resync.C:
			for _, f := range w.sets {
				// Changed node labels do not show in the status of a daemon set.
				changesSilently := report.DependsOnLabels(f.ds) || (f.row != nil && !f.row.isAtRest())
				f.stale = f.stale || changesSilently
				w.refreshEvidence(ctx, f)
			}
		}
		w.refreshStale(ctx)
	}
}

// listAndWatch lists a resource and then watches it. It lists again after an error, such as an expired resource version.
func listAndWatch[T any](ctx context.Context, w *watcher, path string, all func([]T), one func(*T, bool)) {
	for retry := time.Duration(0); ctx.Err() == nil; retry = min(2*retry+time.Second, maxRetryDelay) {
		var list struct {
			Metadata metav1.ListMeta `json:"metadata"`
			Items    []T             `json:"items"`
		}
		err := w.api.get(ctx, path, nil, &list)
		if err == nil {
			w.do(ctx, func() { w.apiError = ""; all(list.Items) })
			retry = 0
		}
		for version := list.Metadata.ResourceVersion; err == nil && ctx.Err() == nil; {
			began := time.Now()
			version, err = w.api.watch(ctx, path, version, func(e watchEvent) {
				object := new(T)
				if json.Unmarshal(e.Object, object) == nil { // an undecodable object keeps its previous state
					w.do(ctx, func() { one(object, e.Type == "DELETED") })
				}
			})
			chans.Sleep(ctx, time.Second-time.Since(began)) // rate-limit watches that close immediately
		}
		if err != nil && !hasCode(err, http.StatusGone) {
			w.do(ctx, func() { w.apiError = err.Error() })
			chans.Sleep(ctx, retry)
		}
	}
}

func (w *watcher) replaceNodes(nodes []corev1.Node) {
	w.nodes, w.hosts = map[string]corev1.Node{}, nil
	for i := range nodes {
		w.nodes[nodes[i].Name] = trimNode(&nodes[i])
	}
	w.markAllStale()
}

func (w *watcher) nodeChanged(n *corev1.Node, deleted bool) {
	old, known := w.nodes[n.Name]
	if deleted {
		delete(w.nodes, n.Name)
	} else {
		w.nodes[n.Name] = trimNode(n)
	}
	w.hosts = nil
	if known == deleted || report.IsRebooting(&old) != report.IsRebooting(n) { // a host was added or removed, or its pods count differently
		w.markAllStale()
	}
}

func (w *watcher) markAllStale() {
	for _, f := range w.sets {
		f.stale = true
	}
}

// alignCells reorders the cells of a daemon set to match the current hosts.
func (f *watchedSet) alignCells(hosts []string) {
	if f.row == nil || slices.Equal(f.hosts, hosts) {
		return
	}
	cells := make(map[string]byte, len(f.hosts))
	for i, host := range f.hosts {
		cells[host] = f.row.Cells[i]
	}
	now := make([]byte, len(hosts))
	for i, host := range hosts {
		now[i] = cmp.Or(cells[host], cellUnknown)
	}
	moved := *f.row
	moved.Cells = string(now)
	f.row, f.hosts = &moved, hosts
}

func (w *watcher) replaceSets(sets []appsv1.DaemonSet) {
	old := w.sets
	w.sets = map[string]*watchedSet{}
	for i := range sets {
		key := sets[i].Namespace + "/" + sets[i].Name
		w.sets[key] = old[key]
		if w.sets[key] == nil {
			w.sets[key] = &watchedSet{}
		}
		w.sets[key].ds, w.sets[key].stale = &sets[i], true
	}
}

func (w *watcher) setChanged(ds *appsv1.DaemonSet, deleted bool) {
	key := ds.Namespace + "/" + ds.Name
	switch f := w.sets[key]; {
	case deleted:
		delete(w.sets, key)
	case f == nil:
		w.sets[key] = &watchedSet{ds: ds, stale: true}
	default:
		f.ds, f.stale = ds, true
	}
}

// currentHosts returns the host index, and rebuilds it if the Nodes have changed.
func (w *watcher) currentHosts() *hostIndex {
	if w.hosts == nil {
		names := slices.Sorted(maps.Keys(w.nodes))
		nodes, letters := make([]corev1.Node, len(names)), make([]byte, len(names))
		for i, name := range names {
			nodes[i] = w.nodes[name]
			letters[i] = nodeLetter(&nodes[i])
		}
		w.hosts = &hostIndex{names: names, nodes: nodes, letters: string(letters), labels: labelsOf(nodes)}
		w.details.stale = true
	}
	return w.hosts
}

// refreshStale starts requests for the stale daemon sets, unsettled daemon sets first.
func (w *watcher) refreshStale(ctx context.Context) {
	if w.nodes == nil {
		return
	}
	var due []*watchedSet
	now := time.Now()
	for _, f := range w.sets {
		if f.stale && w.fillFromCounts(f) {
			f.stale = false
		}
		if f.stale && !f.inFlight && !now.Before(f.pacer.next) {
			due = append(due, f)
		}
	}
	slices.SortFunc(due, func(a, b *watchedSet) int {
		if x, y := report.IsSettled(a.ds), report.IsSettled(b.ds); x != y {
			return map[bool]int{true: 1, false: -1}[x]
		}
		return cmp.Compare(a.ds.Name, b.ds.Name)
	})
	for _, f := range due[:min(len(due), maxWhyRequests-w.inFlight)] {
		w.inFlight++
		f.inFlight, f.stale = true, false
		go w.fetchWhy(ctx, f, f.ds.Namespace, f.ds.Name)
	}
}

// fillFromCounts builds the row without a request if the daemon set's counts show that it is available on every host, and reports whether
// it did. The request would return an entry for each host.
func (w *watcher) fillFromCounts(f *watchedSet) bool {
	n, all := f.ds.Status, int32(len(w.nodes))
	if f.inFlight || !report.IsSettled(f.ds) || n.DesiredNumberScheduled != all || n.NumberAvailable != all || n.UpdatedNumberScheduled != all {
		return false
	}
	hosts := w.currentHosts()
	if strings.ContainsAny(hosts.letters, "sS") || report.DependsOnLabels(f.ds) { // a host is unreachable, or its labels may have changed
		return false
	}
	f.hosts, f.details, f.firstSeen, f.input = hosts.names, details{}, nil, f.newInput(nil)
	f.row = &daemonSetRow{
		Key: f.ds.Namespace + "/" + f.ds.Name, Cells: strings.Repeat(string(cellAvailable), len(hosts.names)),
		Rollout: whyinfo.Rollout{State: reasons.Complete, Desired: all, Updated: all, Available: all},
	}
	return true
}

func (w *watcher) fetchWhy(ctx context.Context, f *watchedSet, namespace, name string) {
	began := time.Now()
	why := &whyinfo.Why{}
	err := w.api.get(ctx, route.DaemonSetWhy.Path(namespace, name), url.Values{"omit": {"well"}}, why)
	took := time.Since(began)
	w.do(ctx, func() {
		w.inFlight--
		f.inFlight = false
		f.pacer.charge(whyPacingFactor * took)
		switch {
		case err == nil:
			w.apiError = ""
			w.applyWhy(f, why)
			w.refreshEvidence(ctx, f)
		case !hasCode(err, http.StatusNotFound): // 404: the daemon set was just deleted
			w.apiError, f.stale, f.pacer.next = err.Error(), true, time.Now().Add(resyncInterval)
		}
		if rest := time.Until(f.pacer.next); rest > 0 {
			time.AfterFunc(rest, func() { w.do(ctx, func() {}) }) // wake the loop, because the daemon set may be stale again by then
		}
	})
}

// applyWhy stores the state of a daemon set's hosts.
func (w *watcher) applyWhy(f *watchedSet, why *whyinfo.Why) {
	f.hosts = w.currentHosts().names
	index := make(map[string]int, len(f.hosts))
	for i, host := range f.hosts {
		index[host] = i
	}
	now := time.Now()
	report.MarkSlowStarts(why, now)
	f.fillSince(why, now)
	f.row = newRow(why, index, now)
	f.row.Canaries = newHostList(canariesOf(f.ds, why, f.row, w.currentHosts().nodes))
	f.row.Anomalies, f.row.HeldByAnomaly = newHostList(anomalousHosts(why)), isHeldByAnomaly(f.ds, why)
	f.input = f.newInput(onlyFailingHosts(why, now))
	f.details.stale = true
}

// newInput returns the daemon set for the health report. Valid overrides are rendered once per generation, and not for every report.
func (f *watchedSet) newInput(why *whyinfo.Why) report.DaemonSet {
	valid := (f.validated != nil && f.validated.UID == f.ds.UID && f.validated.Generation == f.ds.Generation) || report.ValidateOverrides(f.ds) == nil
	if valid {
		f.validated = f.ds
	}
	return report.DaemonSet{DaemonSet: f.ds, Why: why, ValidOverrides: valid}
}

// fillSince sets the missing times of starting pods. Without a time, a pod that never starts would never count as a problem.
func (f *watchedSet) fillSince(why *whyinfo.Why, now time.Time) {
	old := f.firstSeen
	f.firstSeen = map[string]time.Time{}
	for i := range why.Hosts {
		if h := &why.Hosts[i]; h.Since == nil && report.HasProblem(*h) && cellOf(*h, now) == cellChanging {
			f.firstSeen[h.Host] = cmp.Or(old[h.Host], now)
			h.Since = &metav1.Time{Time: f.firstSeen[h.Host]}
		}
	}
}

func (w *watcher) buildSnapshot(ctx context.Context) *snapshot {
	p := &snapshot{Sets: []*daemonSetRow{}, Trouble: w.apiError}
	if w.nodes == nil || w.sets == nil {
		return p
	}
	h := w.currentHosts()
	p.Hosts, p.Labels, p.Nodes = h.names, h.labels, h.letters
	in := report.Input{Nodes: h.nodes, Level: w.level, Prune: w.prunable, ImagesAtRisk: w.imagesAtRisk}
	for _, key := range slices.Sorted(maps.Keys(w.sets)) {
		f := w.sets[key]
		f.alignCells(h.names)
		if f.row == nil {
			p.Sets = append(p.Sets, &daemonSetRow{Key: key, Cells: strings.Repeat(string(cellUnknown), len(h.names))})
			continue
		}
		p.Sets, in.DaemonSets = append(p.Sets, f.row), append(in.DaemonSets, f.input)
	}
	for _, key := range slices.Sorted(maps.Keys(w.jobs)) {
		in.Jobs = append(in.Jobs, w.jobs[key])
	}
	p.Sum = w.summarize(ctx, report.Build(in))
	return p
}

// fetchFleetName retries until the API responds.
func (w *watcher) fetchFleetName(ctx context.Context) {
	for ; ctx.Err() == nil; chans.Sleep(ctx, resyncInterval) {
		var info fleetinfo.Info
		if err := w.api.get(ctx, route.Fleet, nil, &info); err == nil {
			w.do(ctx, func() { w.fleet = info.Name })
			return
		}
	}
}

// pollHold follows the fleet level for as long as a hold is possible. The level never falls.
func (w *watcher) pollHold(ctx context.Context) {
	for ; ctx.Err() == nil; chans.Sleep(ctx, resyncInterval) {
		level := &fleetlevel.Status{}
		if w.api.get(ctx, route.FleetLevel, nil, level) != nil {
			continue // the watches report an unreachable API
		}

		w.do(ctx, func() { w.level = level })
		if level.Level >= fleetlevel.Previous {
			return
		}
	}
}
