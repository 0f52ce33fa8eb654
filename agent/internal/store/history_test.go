package store

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
	"github.com/picketd/picket/runtime/runtimetest"
)

// Random histories: people change the same objects through several hosts, with kubectl's kinds of edits, while hosts are cut off, crash and
// come back. At the end every acknowledged edit is in force, was replaced by one whose author saw it, or an event names it.
//
// The hosts have their real API, store and state file; their loops are turned by hand, in one goroutine and on one clock, and what
// the network does is to hand over objects. placing_test.go has whole agents.

// histories is what all histories share: where their files are, and the hosts' certificates.
type histories struct {
	t    *testing.T
	dir  string
	pki  map[string]string
	auth *pki.Authority
}

func newHistories(t *testing.T) *histories {
	t.Helper()
	simtest.UseMemoryDisk(t)
	authority, err := pki.NewAuthority("picket", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return &histories{t: t, dir: t.TempDir(), pki: map[string]string{}, auth: authority}
}

// edit is one changed field of an acknowledged write.
type edit struct {
	author        string
	key, field    string
	before, after string
	version       cluster.Object
}

type story struct {
	*histories
	seed   uint64
	random *rand.Rand
	now    time.Time
	hosts  []*storyHost
	group  map[*storyHost]int // who reaches whom
	edits  []edit
	count  int
	told   []string
	seen   map[cluster.Version]cluster.Object // every version that any host had
	log    []string
}

type storyHost struct {
	cfg  agent.Config
	loop *agent.Loop
	api  *storyAPI
	end  func()
}

func (s *story) notef(format string, args ...any) {
	s.log = append(s.log, fmt.Sprintf(format, args...))
}

func (s *story) fail(format string, args ...any) {
	s.t.Helper()
	s.t.Fatalf("seed %d: %s\n%s", s.seed, fmt.Sprintf(format, args...), strings.Join(s.log, "\n"))
}

func (s *story) must(err error) {
	s.t.Helper()
	if err != nil {
		s.fail("%v", err)
	}
}

// newStory starts a history of 3 to 7 hosts that share a DaemonSet and a ConfigMap.
func (hs *histories) newStory(seed uint64) *story {
	s := &story{histories: hs, seed: seed, random: rand.New(rand.NewPCG(seed, 7)), now: time.Now(), group: map[*storyHost]int{}, seen: map[cluster.Version]cluster.Object{}}
	for i := range 3 + s.random.IntN(5) {
		s.hosts = append(s.hosts, s.start(fmt.Sprintf("host-%02d", i+1)))
	}
	s.write(s.hosts[0], objects.ResourceDaemonSets, "web", func(_ cache.Object) cache.Object { return s.decoded(agenttest.WebOf("busybox:0", "")) })
	s.write(s.hosts[0], objects.ResourceConfigMaps, "c", func(_ cache.Object) cache.Object {
		return s.decoded("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {a: '0', b: '0'}\n")
	})
	s.settle()
	return s
}

func (s *story) decoded(text string) manifest.Object {
	file, err := manifest.Decode("test.yaml", []byte(text))
	s.must(err)
	manifest.Default(file.Objects[0])
	return file.Objects[0]
}

func (s *story) start(name string) *storyHost {
	cfg := agent.DefaultConfig()
	dir := filepath.Join(s.dir, fmt.Sprint(s.seed), name)
	cfg.Node.Name, cfg.DataDir, cfg.RunDir, cfg.File = name, dir, filepath.Join(dir, "run"), "/etc/picket/picketd.yaml"
	cfg.Runtime.PodLogs, cfg.Runtime.ContainerLogs, cfg.API.PKI, cfg.Address().IP = dir, dir, s.certificate(name), "10.0.0.1"
	cfg.FillIn(name, func(string) bool { return false })
	s.must(os.MkdirAll(agent.DataDir(cfg.DataDir).PodsDir(), 0o700))
	h := &storyHost{cfg: cfg}
	s.open(h)
	return h
}

func (hs *histories) certificate(name string) string {
	if hs.pki[name] == "" {
		hs.pki[name] = filepath.Join(hs.dir, "pki-"+name)
		pair, err := hs.auth.IssueHost(pki.Host{Node: name, Door: true}, time.Now())
		if err == nil {
			err = pki.HostKit{CA: hs.auth.TrustedPEM(), Pair: pair}.Write(hs.pki[name], true)
		}
		if err != nil {
			hs.t.Fatal(err)
		}
	}
	return hs.pki[name]
}

func (s *story) open(h *storyHost) {
	log := slog.New(slog.DiscardHandler)
	trust, err := agent.NewTrust(h.cfg, log)
	s.must(err)
	db, err := agent.OpenStateFile(&h.cfg, trust)
	s.must(err)
	db.NoSync = true
	clock := func() time.Time { return s.now }
	f, err := agent.OpenFleet(h.cfg, log, db, trust.Identity, clock)
	s.must(err)
	f.RaiseLevel(fleetlevel.Known)
	h.loop, err = agent.NewLoop(h.cfg, log, db, runtimetest.NewFake(), f)
	s.must(err)
	h.loop.Now, h.loop.Events.Now = clock, clock
	s.serve(h)
	h.end = func() { // its events go with it; somebody has read them
		h.api.end()
		s.told = append(s.told, eventsIn(h.loop)...)
		s.see(h)
		s.must(db.Close())
		h.end = nil
	}
}

func eventsIn(l *agent.Loop) []string {
	var told []string
	for _, e := range core.ListCached[*corev1.Event](l.Env, events.Resource) {
		if e.Reason == "Overwritten" {
			told = append(told, e.Message)
		}
	}
	return told
}

// fieldsOfObject are the fields that the edits change, as events name them.
func fieldsOfObject(o cache.Object) map[string]string {
	fields := map[string]string{}
	if o == nil {
		return fields
	}
	for name, value := range o.GetAnnotations() {
		if name != corev1.LastAppliedConfigAnnotation {
			fields[".metadata.annotations."+name] = value
		}
	}
	for name, value := range o.GetLabels() {
		fields[".metadata.labels."+name] = value
	}
	switch o := o.(type) {
	case *appsv1.DaemonSet:
		c := o.Spec.Template.Spec.Containers[0]
		fields[`.containers[name="web"].image`] = c.Image
		for _, v := range c.Env {
			fields[fmt.Sprintf(`.env[name=%q]`, v.Name)] = v.Value
		}
	case *corev1.ConfigMap:
		for name, value := range o.Data {
			fields[".data."+name] = value
		}
	}
	return fields
}

// write changes an object through one host, as its own author, and notes what that changed.
func (s *story) write(h *storyHost, resource schema.GroupResource, name string, change func(cache.Object) cache.Object) {
	s.t.Helper()
	s.count++
	before, exists := h.loop.Cache.Get(resource, "default", name)
	var current cache.Object
	if exists {
		current = before.DeepCopyObject().(cache.Object)
	}
	changed := change(current)
	if changed == nil {
		return
	}
	h.api.author, h.api.wrote = fmt.Sprintf("edit-%d", s.count), false
	s.request(h, resource, name, before, changed)
	if h.api.wrote { // else it was not acknowledged, as another host's version had just come, or changed nothing
		s.note(h, h.api.author, h.api.before, resource, name)
	}
}

func (s *story) note(h *storyHost, author string, before cache.Object, resource schema.GroupResource, name string) {
	s.t.Helper()
	after, _ := h.loop.Cache.Get(resource, "default", name)
	was, is := fieldsOfObject(before), fieldsOfObject(after)
	key := manifest.Ref{Kind: after.GetObjectKind().GroupVersionKind().Kind, Namespace: "default", Name: name}
	version, _ := h.loop.Store.Get(objects.Key(key))
	s.seen[version.Version] = version
	all := maps.Clone(was)
	maps.Copy(all, is)
	for _, field := range slices.Sorted(maps.Keys(all)) {
		if was[field] != is[field] {
			s.edits = append(s.edits, edit{author: author, key: objects.Key(key), field: field, before: was[field], after: is[field], version: version})
			s.notef("%s on %s: generation %d, %s: %q -> %q", author, h.cfg.Node.Name, version.Version.Generation, field, was[field], is[field])
		}
	}
}

// edit is one of kubectl's.
func (s *story) edit(h *storyHost) {
	value := func() string { return strconv.Itoa(s.count) }
	ds := func(change func(*appsv1.DaemonSet)) {
		s.write(h, objects.ResourceDaemonSets, "web", func(o cache.Object) cache.Object { change(o.(*appsv1.DaemonSet)); return o })
	}
	names := []string{"a", "b", "d"}
	name := names[s.random.IntN(len(names))]
	switch s.random.IntN(10) {
	case 0, 1:
		ds(func(ds *appsv1.DaemonSet) { setVariable(strings.ToUpper(name), value())(ds) })
	case 2:
		ds(func(ds *appsv1.DaemonSet) { ds.Spec.Template.Spec.Containers[0].Image = "busybox:" + value() })
	case 3:
		ds(func(ds *appsv1.DaemonSet) { setAnnotation(name, value())(ds) })
	case 4:
		ds(func(ds *appsv1.DaemonSet) { delete(ds.Annotations, name) })
	case 5:
		ds(func(ds *appsv1.DaemonSet) { ds.Labels = map[string]string{name: value()} })
	case 6: // rollout undo
		revisions := h.loop.Specs.EntryOf(types.NamespacedName{Namespace: "default", Name: "web"}).Revisions
		template, err := daemonset.Template(revisions[s.random.IntN(len(revisions))])
		s.must(err)
		ds(func(ds *appsv1.DaemonSet) { ds.Spec.Template = *template })
	case 7:
		s.write(h, objects.ResourceConfigMaps, "c", func(o cache.Object) cache.Object { o.(*corev1.ConfigMap).Data[name] = value(); return o })
	case 8: // kubectl apply
		s.write(h, objects.ResourceDaemonSets, "web", func(o cache.Object) cache.Object { return s.applied(o, name, value()) })
	case 9:
		s.count++
		path := fmt.Sprintf("/m/edit-%d.yaml", s.count)
		h.loop.Refresh()
		before, _ := h.loop.Cache.Get(objects.ResourceDaemonSets, "default", "web")
		file, err := manifest.Decode(path, []byte(s.manifest(name, value())))
		s.must(err)
		s.must(h.loop.RetryOnConflict(func() error {
			_, _, err := h.loop.FileSync.WriteFile(path, state.AppliedFile{Hash: sha256.Sum256([]byte(path))}, file.Objects)
			return err
		}))
		s.note(h, "file:"+path, before, objects.ResourceDaemonSets, "web")
	}
}

// manifest is one that sets the image and a variable.
func (s *story) manifest(name, value string) string {
	return strings.Replace(agenttest.WebOf("busybox:"+value, ""), "image:", fmt.Sprintf("env: [{name: M%s, value: %q}], image:", name, value), 1)
}

func (s *story) applied(current cache.Object, name, value string) cache.Object {
	file, err := manifest.Decode("test.yaml", []byte(s.manifest(name, value)))
	s.must(err)
	merged, _, err := manifest.Apply(current.(manifest.Object), file.Objects[0])
	s.must(err)
	return merged
}

// exchange hands over what one host has and another does not, as replication does: the higher version, or sometimes also what lost.
func (s *story) exchange(from, to *storyHost) {
	if from == to || from.end == nil || to.end == nil || s.group[from] != s.group[to] {
		return
	}
	var news []cluster.Object
	for _, o := range from.loop.Store.All() {
		mine, ok := to.loop.Store.Get(o.Key)
		if objects.IsUserKey(o.Key) && (!ok || o.Version.Compare(mine.Version) > 0 || o.Version != mine.Version && s.random.IntN(4) == 0 || o.Version == mine.Version && o.Origin > mine.Origin) {
			news = append(news, o)
		}
	}
	_, refused, err := to.loop.Store.MergeAll(news)
	s.must(errors.Join(append(refused, err)...))
}

func (s *story) turn(h *storyHost) {
	if h.end == nil {
		return
	}
	h.loop.Hosts.Roster, h.loop.Hosts.Members = map[string]daemonset.Entry{}, map[string]hosts.Member{}
	for _, other := range s.hosts {
		h.loop.Hosts.Roster[other.cfg.Node.Name] = daemonset.Entry{Number: 1}
		h.loop.Hosts.Members[other.cfg.Node.Name] = hosts.Member{Alive: other.end != nil && s.group[other] == s.group[h]}
	}
	h.loop.Refresh()
	h.loop.Conflicts.MergeDue(s.now)
}

func (s *story) see(h *storyHost) {
	for _, key := range []string{"DaemonSet/default/web", "ConfigMap/default/c"} {
		o, _ := h.loop.Store.Get(key)
		for _, o := range append(h.loop.Store.Ancestors(o), o) {
			s.seen[o.Version] = o
		}
	}
}

// settle lets all hosts hear each other until they agree.
func (s *story) settle() {
	s.t.Helper()
	clear(s.group)
	for _, h := range s.hosts {
		if h.end == nil {
			s.open(h)
		}
	}
	for range 60 {
		s.now = s.now.Add(time.Second)
		for _, from := range s.hosts {
			for _, to := range s.hosts {
				s.exchange(from, to)
			}
		}
		agree := true
		for _, h := range s.hosts {
			s.turn(h)
			agree = agree && len(h.loop.Store.Lost()) == 0
			for _, key := range []string{"DaemonSet/default/web", "ConfigMap/default/c"} {
				one, _ := s.hosts[0].loop.Store.Get(key)
				other, _ := h.loop.Store.Get(key)
				agree = agree && one.Version == other.Version
			}
		}
		if agree {
			return
		}
	}
	s.fail("the hosts do not agree")
}

// happen is one step of a history.
func (s *story) happen() {
	s.now = s.now.Add(time.Duration(s.random.IntN(3000)) * time.Millisecond)
	h := s.hosts[s.random.IntN(len(s.hosts))]
	switch n := s.random.IntN(20); {
	case n < 8:
		if h.end != nil {
			s.edit(h)
		}
	case n < 10:
		for _, h := range s.hosts {
			s.group[h] = s.random.IntN(2)
		}
	case n < 11:
		clear(s.group)
	case n < 12:
		if h.end != nil {
			h.end()
		} else {
			s.open(h)
		}
	default:
		other := s.hosts[s.random.IntN(len(s.hosts))]
		s.exchange(h, other)
		if s.random.IntN(2) == 0 {
			s.turn(other)
		}
	}
}

// judge finds edits that were lost without a word.
func (s *story) judge() {
	s.t.Helper()
	for _, h := range s.hosts {
		s.told = append(s.told, eventsIn(h.loop)...)
		s.see(h)
	}
	for _, e := range s.edits {
		o, _ := s.hosts[0].loop.Store.Get(e.key)
		object, _, err := objects.Read(o)
		s.must(err)
		if now := fieldsOfObject(object.(cache.Object))[e.field]; now != e.after && !s.replaced(e) && !s.reported(e) && !s.takenBack(e) {
			s.fail("%s of %s is lost: %s is %q\n%s", e.author, e.key, e.field, now, strings.Join(s.told, "\n"))
		}
	}
}

// replaced says whether somebody who saw an edit, or another one that did the same at that time, changed the field again.
func (s *story) replaced(e edit) bool {
	same := func(o edit) bool { return o.key == e.key && o.field == e.field }
	return slices.ContainsFunc(s.edits, func(twin edit) bool {
		return same(twin) && twin.after == e.after && (twin.author == e.author || !e.knows(twin)) && slices.ContainsFunc(s.edits, func(later edit) bool {
			return same(later) && later.before == e.after && later.author != twin.author && later.knows(twin)
		})
	})
}

func (e edit) knows(o edit) bool {
	known, _ := e.version.Knows(o.version.Version)
	return known
}

// takenBack says whether an edit only took back another one, which somebody did not see who changed the field at that time: to the others
// the two together have changed nothing.
func (s *story) takenBack(e edit) bool {
	same := func(o edit) bool { return o.key == e.key && o.field == e.field }
	return slices.ContainsFunc(s.edits, func(first edit) bool {
		return same(first) && e.knows(first) && first.before == e.after && slices.ContainsFunc(s.edits, func(o edit) bool {
			return same(o) && o.after != e.after && !o.knows(first) && !e.knows(o)
		})
	})
}

// reported says whether an event names the field and who wrote it, or wrote the last version that had its value.
func (s *story) reported(e edit) bool {
	return slices.ContainsFunc(s.told, func(text string) bool {
		if !strings.Contains(text, e.field+" ") && !strings.Contains(text, "the first version is lost") {
			return false
		}
		for _, o := range s.seen {
			if knows, _ := o.Knows(e.version.Version); knows && o.Key == e.key && strings.Index(text, "written by "+o.Author+" on ") == strings.Index(text, "written by ") {
				return true
			}
		}
		return false
	})
}

// PICKET_HISTORIES is how many histories there are, PICKET_HISTORY the seed of the first one.
func TestHistories(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(800))
	count := uint64(6)
	if longtest.Enabled() && !testing.Short() {
		count = longtest.Size[uint64](12, 600)
	}
	hs, first, count := newHistories(t), numberFrom("PICKET_HISTORY", 1), numberFrom("PICKET_HISTORIES", count)
	edits, told, whole := 0, 0, 0
	for seed := first; seed < first+count; seed++ {
		s := hs.newStory(seed)
		for range 10 + s.random.IntN(50) {
			s.happen()
		}
		s.settle()
		s.judge()
		edits, told = edits+len(s.edits), told+len(s.told)
		for _, text := range s.told {
			if strings.Contains(text, "the first version is lost") {
				whole++
			}
		}
		for _, h := range s.hosts {
			h.end()
		}
		s.must(os.RemoveAll(filepath.Join(hs.dir, fmt.Sprint(seed))))
	}
	t.Logf("%d histories, %d edits; events tell of %d overwritten fields and %d versions that could not be placed", count, edits, told-whole, whole)
}

func numberFrom(variable string, otherwise uint64) uint64 {
	if n, err := strconv.ParseUint(os.Getenv(variable), 10, 64); err == nil {
		return n
	}
	return otherwise
}
