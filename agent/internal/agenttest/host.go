package agenttest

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

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/sys/hostport"
	"github.com/picketd/picket/internal/testkit/simtest"
	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// Host runs a whole agent on a simulated platform, whose containerd lives in memory and outlives the agent. For use in
// simtest.RunHosts: quiet returns when everything that was to happen has happened.
type Host struct {
	T      *testing.T
	Dir    string
	Fake   *runtimetest.Fake
	Config agent.Config
	Loop   *agent.Loop
	Log    bytes.Buffer // the agent's warnings and errors, or from level on
	Level  slog.Level
	Stop   func()

	started  *agent.Agent // by the last boot
	Trust    *agent.Trust
	supplies atomic.Pointer[hostinfo.Supplies] // what the agent measures
	// Listeners are the sockets of the host's other programs.
	Listeners atomic.Pointer[[]hostport.Listener]

	ClockOffset atomic.Int64  // how far the clock is ahead, as a time.Duration
	LeastWork   time.Duration // see core.Env
	MayPanic    bool          // the test causes a panic on purpose
}

// WithHost runs f in virtual time with an agent that has started.
func WithHost(t *testing.T, f func(t *testing.T, h *Host)) {
	t.Helper()
	simtest.RunHosts(t, func(t *testing.T) {
		h := NewHost(t)
		h.Boot()
		f(t, h)
		h.Stop()
	})
}

// NewHost returns a single host whose agent has not started.
func NewHost(t *testing.T) *Host {
	dir := t.TempDir()
	cfg := agent.DefaultConfig()
	cfg.Node.Name, cfg.DataDir, cfg.RunDir, cfg.File = "host-01", dir, filepath.Join(dir, "run"), "/etc/picket/picketd.yaml"
	cfg.Node.Labels = map[string]string{"disktype": "ssd"}
	cfg.Runtime.PodLogs, cfg.Runtime.ContainerLogs = filepath.Join(dir, "logs"), filepath.Join(dir, "links")
	cfg.API.PKI, cfg.Address().IP = filepath.Join(dir, "etc-pki"), "10.0.0.1"
	cfg.Manifests, cfg.Cluster.GossipKeys = filepath.Join(dir, "manifests.d"), ""
	cfg.FillIn("host-01", func(string) bool { return false })
	h := &Host{T: t, Dir: dir, Fake: runtimetest.NewFake(), Config: cfg, Level: slog.LevelWarn, Stop: func() {}}
	h.supplies.Store(&hostinfo.Supplies{})
	h.Listeners.Store(new([]hostport.Listener))
	t.Cleanup(func() { h.Stop() })
	return h
}

// Boot starts the agent on a network without other hosts; the one before must have been stopped, or killed.
func (h *Host) Boot() {
	h.T.Helper()
	h.bootOn(h.PlatformOn(clustertest.NewNetwork(1).Host(h.Config.Node.Name)), slog.DiscardHandler)
}

// bootOn runs the agent until h.stop is called.
func (h *Host) bootOn(p *agent.Platform, audit slog.Handler) {
	h.T.Helper()
	h.Config.RunOn(p) // also for tests that use the configuration without the agent
	cfg := h.Config
	log := slog.NewTextHandler(io.MultiWriter(h.T.Output(), &h.Log), &slog.HandlerOptions{Level: h.Level})
	cfg.Logger = slog.New(slog.NewMultiHandler(log, messageFilter{audit, "audit"}, messageFilter{slog.NewTextHandler(panicLog{h}, nil), "panic"}))
	a, err := agent.NewOn(cfg, p)
	MustSucceed(h.T, err)
	// No test cuts this machine's power. The transaction excludes gossip, which writes already.
	MustSucceed(h.T, a.Fleet.DB.Update(func(tx *bbolt.Tx) error { tx.DB().NoSync = true; return nil }))
	a.Loop.LeastWork = h.LeastWork
	h.started, h.Loop, h.Trust = a, a.Loop, a.Trust
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := a.Run(ctx, func() {}); err != nil && !errors.Is(err, agent.ErrLeft) && !errors.Is(err, agent.ErrRestart) {
			h.T.Errorf("the agent of %s has failed: %v", cfg.Node.Name, err)
		}
	}()
	h.Stop = func() { cancel(); <-ended }
	h.Quiet()
}

// Agent returns the agent of the last boot.
func (h *Host) Agent() *agent.Agent { return h.started }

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
type panicLog struct{ host *Host }

func (l panicLog) Write(line []byte) (int, error) {
	if !l.host.MayPanic {
		l.host.T.Errorf("%s", line)
	}
	return len(line), nil
}

// Quiet lets everything that is due now happen.
func (h *Host) Quiet() { synctest.Wait() }

// After lets virtual time pass.
func (h *Host) After(d time.Duration) {
	time.Sleep(d)
	h.Quiet()
}

func (h *Host) Do(f func() error) error {
	err := h.Loop.Do(context.Background(), f)
	h.Quiet()
	return err
}

// InLoop reads state that the loop owns.
func InLoop[T any](h *Host, read func() T) (value T) {
	if err := h.Loop.Do(context.Background(), func() error { value = read(); return nil }); err != nil {
		return read() // the loop has stopped
	}
	return value
}

// Entries returns copies of the loop's DaemonSet entries.
func (h *Host) Entries() map[types.NamespacedName]specs.Entry {
	return InLoop(h, func() map[types.NamespacedName]specs.Entry {
		entries := map[types.NamespacedName]specs.Entry{}
		for name, e := range h.Loop.Specs.Entries {
			entries[name] = *e
		}
		return entries
	})
}

// PodRecords returns the number of pods that the loop has, warm ones included.
func (h *Host) PodRecords() int {
	return InLoop(h, func() int { return len(h.Loop.LocalPods.Pods.ByUID) })
}

// Write does what the API does.
func (h *Host) Write(w cache.Write) (written cache.Object, err error) {
	h.T.Helper()
	w.Author = "tester"
	failed := h.Do(func() error { written, err = h.Loop.RouteWrite(w); return nil })
	if failed != nil {
		h.T.Fatal(failed)
	}
	return written, err
}

// Apply puts the objects of a manifest in, as kubectl create and replace would.
func (h *Host) Apply(text string) {
	h.T.Helper()
	for _, o := range h.Objects(text) {
		ref := manifest.RefOf(o)
		_, exists := h.Loop.Cache.Get(objects.Resources[ref.Kind], ref.Namespace, ref.Name)
		manifest.Default(o)
		if _, err := h.Write(cache.Write{Resource: objects.Resources[ref.Kind], Namespace: ref.Namespace, Name: ref.Name, Object: o, Create: !exists}); err != nil {
			h.T.Fatalf("%s: %v", ref, err)
		}
	}
}

// File applies a manifest file as manifest.Directory has it done.
func (h *Host) File(path, text string) {
	h.T.Helper()
	change := manifest.FileChange{Path: path, Hash: sha256.Sum256([]byte(text)), File: manifest.File{Objects: h.Objects(text)}}
	if err := filesync.NewConsumer(h.Loop.FileSync).Apply(context.Background(), change); err != nil {
		h.T.Fatal(err)
	}
}

// LateFile applies a file as a host does that has not had a file with its objects before.
func (h *Host) LateFile(path, text string) {
	h.T.Helper()
	h.ForgetFiles()
	h.File(path, text)
}

// ForgetFiles makes the host forget that it has applied any file.
func (h *Host) ForgetFiles() {
	h.T.Helper()
	records, err := h.Loop.State.AppliedExcept(nil)
	if err == nil {
		err = h.Loop.State.ForgetApplied(records)
	}
	if err != nil {
		h.T.Fatal(err)
	}
}

func (h *Host) Objects(text string) []manifest.Object {
	h.T.Helper()
	file, err := manifest.Decode("test.yaml", []byte(text))
	if err != nil {
		h.T.Fatal(err)
	}
	return file.Objects
}

func (h *Host) Delete(resource schema.GroupResource, namespace, name string) error {
	_, err := h.Write(cache.Write{Resource: resource, Namespace: namespace, Name: name})
	return err
}

// WithdrawSecret does what picket delete secret --now does.
func (h *Host) WithdrawSecret(name string) error {
	var now int64
	_, err := h.Write(cache.Write{Resource: objects.ResourceSecrets, Namespace: "default", Name: name, GracePeriodSeconds: &now})
	return err
}

func (h *Host) Pods() []*corev1.Pod {
	return core.ListCached[*corev1.Pod](h.Loop.Env, pods.Resource)
}

// OnlyPod is the pod that is to run alone here.
func (h *Host) OnlyPod() *corev1.Pod {
	h.T.Helper()
	pods := h.Pods()
	if len(pods) != 1 {
		h.T.Fatalf("%d pods instead of one: %s", len(pods), PodNames(pods))
	}
	return pods[0]
}

// PodNames lists pods for a message.
func PodNames(pods []*corev1.Pod) string {
	var list []string
	for _, p := range pods {
		list = append(list, p.Name)
	}
	return strings.Join(list, ", ")
}

func (h *Host) DaemonSet(name string) *appsv1.DaemonSet {
	h.T.Helper()
	o, ok := h.Loop.Cache.Get(objects.ResourceDaemonSets, "default", name)
	if !ok {
		h.T.Fatalf("there is no DaemonSet %s", name)
	}
	return o.(*appsv1.DaemonSet)
}

func (h *Host) Node() *corev1.Node {
	h.T.Helper()
	o, ok := h.Loop.Cache.Get(nodes.Resource, "", "host-01")
	if !ok {
		h.T.Fatal("there is no Node")
	}
	return o.(*corev1.Node)
}

// ChangeNode writes the Node as a client would that read it before.
func (h *Host) ChangeNode(change func(*corev1.Node)) error {
	h.T.Helper()
	n := h.Node().DeepCopy()
	change(n)
	_, err := h.Write(cache.Write{Resource: nodes.Resource, Name: n.Name, Object: n, ResourceVersion: n.ResourceVersion})
	return err
}

// Running are the fake's running containers.
func (h *Host) Running() []runtime.ContainerStatus {
	var list []runtime.ContainerStatus
	for _, c := range h.Fake.List() {
		if c.State == runtime.ContainerRunning {
			list = append(list, c)
		}
	}
	return list
}

// EventsOf are the messages of the events with a reason.
func (h *Host) EventsOf(reason string) []string {
	var list []string
	for _, e := range core.ListCached[*corev1.Event](h.Loop.Env, events.Resource) {
		if e.Reason == reason {
			list = append(list, e.Message)
		}
	}
	return list
}

// WebOf is a DaemonSet named web; extra goes into its pods' spec, indented by six.
func WebOf(image, extra string) string {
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
