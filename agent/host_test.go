package agent

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/bbolt"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/sys/hostport"
	"github.com/picketd/picket/internal/testkit/simtest"
	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// testHost runs a whole agent on a simulated platform, whose containerd lives in memory and outlives the agent. For use in
// simtest.RunHosts: quiet returns when everything that was to happen has happened.
type testHost struct {
	t     *testing.T
	dir   string
	fake  *runtimetest.Fake
	cfg   Config
	loop  *loop
	log   bytes.Buffer // the agent's warnings and errors, or from level on
	level slog.Level
	stop  func()

	started  *Agent // by the last boot
	trust    *trust
	supplies atomic.Pointer[hostinfo.Supplies] // what the agent measures
	// listeners are the sockets of the host's other programs.
	listeners atomic.Pointer[[]hostport.Listener]

	clockOffset atomic.Int64  // how far the clock is ahead, as a time.Duration
	leastWork   time.Duration // see loop
	mayPanic    bool          // the test causes a panic on purpose
}

// withHost runs f in virtual time with an agent that has started.
func withHost(t *testing.T, f func(t *testing.T, h *testHost)) {
	t.Helper()
	simtest.RunHosts(t, func(t *testing.T) {
		h := newTestHost(t)
		h.boot()
		f(t, h)
		h.stop()
	})
}

func newTestHost(t *testing.T) *testHost {
	dir := t.TempDir()
	cfg := DefaultConfig()
	cfg.Node.Name, cfg.DataDir, cfg.RunDir, cfg.File = "host-01", dir, filepath.Join(dir, "run"), "/etc/picket/picketd.yaml"
	cfg.Node.Labels = map[string]string{"disktype": "ssd"}
	cfg.Runtime.PodLogs, cfg.Runtime.ContainerLogs = filepath.Join(dir, "logs"), filepath.Join(dir, "links")
	cfg.API.PKI, cfg.address.ip = filepath.Join(dir, "etc-pki"), "10.0.0.1"
	cfg.Manifests, cfg.Cluster.GossipKeys = filepath.Join(dir, "manifests.d"), ""
	cfg.FillIn("host-01", func(string) bool { return false })
	h := &testHost{t: t, dir: dir, fake: runtimetest.NewFake(), cfg: cfg, level: slog.LevelWarn, stop: func() {}}
	h.supplies.Store(&hostinfo.Supplies{})
	h.listeners.Store(new([]hostport.Listener))
	t.Cleanup(func() { h.stop() })
	return h
}

// boot starts the agent on a network without other hosts; the one before must have been stopped, or killed.
func (h *testHost) boot() {
	h.t.Helper()
	h.bootOn(h.platformOn(clustertest.NewNetwork(1).Host(h.cfg.Node.Name)), slog.DiscardHandler)
}

// bootOn runs the agent until h.stop is called.
func (h *testHost) bootOn(p *platform, audit slog.Handler) {
	h.t.Helper()
	h.cfg.runsOn = p // also for tests that use the configuration without the agent
	cfg := h.cfg
	log := slog.NewTextHandler(io.MultiWriter(h.t.Output(), &h.log), &slog.HandlerOptions{Level: h.level})
	cfg.Logger = slog.New(slog.NewMultiHandler(log, messageFilter{audit, "audit"}, messageFilter{slog.NewTextHandler(panicLog{h}, nil), "panic"}))
	a, err := newAgent(cfg, p)
	mustSucceed(h.t, err)
	// No test cuts this machine's power. The transaction excludes gossip, which writes already.
	mustSucceed(h.t, a.fleet.DB.Update(func(tx *bbolt.Tx) error { tx.DB().NoSync = true; return nil }))
	a.loop.LeastWork = h.leastWork
	a.loop.levels.Founding.Single = false // as after an upgrade, so that the test chooses the fleet level
	h.started, h.loop, h.trust = a, a.loop, a.trust
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := a.Run(ctx, func() {}); err != nil && !errors.Is(err, ErrLeft) && !errors.Is(err, ErrRestart) {
			h.t.Errorf("the agent of %s has failed: %v", cfg.Node.Name, err)
		}
	}()
	h.stop = func() { cancel(); <-ended }
	h.quiet()
}

// agent returns the agent of the last boot.
func (h *testHost) agent() *Agent { return h.started }

// messageFilter passes on only the records with one message.
type messageFilter struct {
	slog.Handler
	message string
}

func (f messageFilter) WithAttrs(attrs []slog.Attr) slog.Handler {
	return messageFilter{f.Handler.WithAttrs(attrs), f.message}
}

func (f messageFilter) Handle(ctx context.Context, r slog.Record) error {
	if r.Message != f.message {
		return nil
	}
	return f.Handler.Handle(ctx, r)
}

// panicLog fails the test when the agent has recovered from a panic.
type panicLog struct{ host *testHost }

func (l panicLog) Write(line []byte) (int, error) {
	if !l.host.mayPanic {
		l.host.t.Errorf("%s", line)
	}
	return len(line), nil
}

// quiet lets everything that is due now happen.
func (h *testHost) quiet() { synctest.Wait() }

// after lets virtual time pass.
func (h *testHost) after(d time.Duration) {
	time.Sleep(d)
	h.quiet()
}

func (h *testHost) do(f func() error) error {
	err := h.loop.Do(context.Background(), f)
	h.quiet()
	return err
}

// inLoop reads state that the loop owns.
func inLoop[T any](h *testHost, read func() T) (value T) {
	if err := h.loop.Do(context.Background(), func() error { value = read(); return nil }); err != nil {
		return read() // the loop has stopped
	}
	return value
}

// entries returns copies of the loop's DaemonSet entries.
func (h *testHost) entries() map[types.NamespacedName]specs.Entry {
	return inLoop(h, func() map[types.NamespacedName]specs.Entry {
		entries := map[types.NamespacedName]specs.Entry{}
		for name, e := range h.loop.specs.Entries {
			entries[name] = *e
		}
		return entries
	})
}

// podRecords returns the number of pods that the loop has, warm ones included.
func (h *testHost) podRecords() int {
	return inLoop(h, func() int { return len(h.loop.localPods.Pods.ByUID) })
}

// write does what the API does.
func (h *testHost) write(w api.Write) (written api.Object, err error) {
	h.t.Helper()
	w.Author = "tester"
	failed := h.do(func() error { written, err = h.loop.routeWrite(w); return nil })
	if failed != nil {
		h.t.Fatal(failed)
	}
	return written, err
}

// apply puts the objects of a manifest in, as kubectl create and replace would.
func (h *testHost) apply(text string) {
	h.t.Helper()
	for _, o := range h.objects(text) {
		ref := manifest.RefOf(o)
		_, exists := h.loop.Cache.Get(objects.Resources[ref.Kind], ref.Namespace, ref.Name)
		manifest.Default(o)
		if _, err := h.write(api.Write{Resource: objects.Resources[ref.Kind], Namespace: ref.Namespace, Name: ref.Name, Object: o, Create: !exists}); err != nil {
			h.t.Fatalf("%s: %v", ref, err)
		}
	}
}

// file applies a manifest file as manifest.Directory has it done.
func (h *testHost) file(path, text string) {
	h.t.Helper()
	change := manifest.FileChange{Path: path, Hash: sha256.Sum256([]byte(text)), File: manifest.File{Objects: h.objects(text)}}
	if err := filesync.NewConsumer(h.loop.fileSync).Apply(context.Background(), change); err != nil {
		h.t.Fatal(err)
	}
}

// lateFile applies a file as a host does that has not had a file with its objects before.
func (h *testHost) lateFile(path, text string) {
	h.t.Helper()
	h.forgetFiles()
	h.file(path, text)
}

// forgetFiles makes the host forget that it has applied any file.
func (h *testHost) forgetFiles() {
	h.t.Helper()
	records, err := h.loop.State.AppliedExcept(nil)
	if err == nil {
		err = h.loop.State.ForgetApplied(records)
	}
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *testHost) objects(text string) []manifest.Object {
	h.t.Helper()
	file, err := manifest.Decode("test.yaml", []byte(text))
	if err != nil {
		h.t.Fatal(err)
	}
	return file.Objects
}

func (h *testHost) delete(resource schema.GroupResource, namespace, name string) error {
	_, err := h.write(api.Write{Resource: resource, Namespace: namespace, Name: name})
	return err
}

func (h *testHost) pods() []*corev1.Pod {
	return core.ListCached[*corev1.Pod](h.loop.Env, pods.Resource)
}

// onlyPod is the pod that is to run alone here.
func (h *testHost) onlyPod() *corev1.Pod {
	h.t.Helper()
	pods := h.pods()
	if len(pods) != 1 {
		h.t.Fatalf("%d pods instead of one: %s", len(pods), names(pods))
	}
	return pods[0]
}

func names(pods []*corev1.Pod) string {
	var list []string
	for _, p := range pods {
		list = append(list, p.Name)
	}
	return strings.Join(list, ", ")
}

func (h *testHost) daemonSet(name string) *appsv1.DaemonSet {
	h.t.Helper()
	o, ok := h.loop.Cache.Get(objects.ResourceDaemonSets, "default", name)
	if !ok {
		h.t.Fatalf("there is no DaemonSet %s", name)
	}
	return o.(*appsv1.DaemonSet)
}

func (h *testHost) node() *corev1.Node {
	h.t.Helper()
	o, ok := h.loop.Cache.Get(nodes.Resource, "", "host-01")
	if !ok {
		h.t.Fatal("there is no Node")
	}
	return o.(*corev1.Node)
}

// changeNode writes the Node as a client would that read it before.
func (h *testHost) changeNode(change func(*corev1.Node)) error {
	h.t.Helper()
	n := h.node().DeepCopy()
	change(n)
	_, err := h.write(api.Write{Resource: nodes.Resource, Name: n.Name, Object: n, ResourceVersion: n.ResourceVersion})
	return err
}

// running are the fake's running containers.
func (h *testHost) running() []runtime.ContainerStatus {
	var list []runtime.ContainerStatus
	for _, c := range h.fake.List() {
		if c.State == runtime.ContainerRunning {
			list = append(list, c)
		}
	}
	return list
}

// eventsOf are the messages of the events with a reason.
func (h *testHost) eventsOf(reason string) []string {
	var list []string
	for _, e := range core.ListCached[*corev1.Event](h.loop.Env, events.Resource) {
		if e.Reason == reason {
			list = append(list, e.Message)
		}
	}
	return list
}

// webOf is a DaemonSet named web; extra goes into its pods' spec, indented by six.
func webOf(image, extra string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      %s
      hostNetwork: true
      containers:
      - {name: web, image: %q}
`, extra, image)
}
