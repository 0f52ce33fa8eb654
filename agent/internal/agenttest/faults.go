package agenttest

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/pki"
)

// LoseEverything takes the state file and the pods' records and directories away; the containers run on.
func (h *Host) LoseEverything() {
	h.T.Helper()
	h.After(time.Hour) // as it is between two installations: the numbers that make pods' uids begin elsewhere
	h.Stop()
	if err := errors.Join(os.Remove(filepath.Join(h.Dir, "state.db")), os.RemoveAll(agent.DataDir(h.Config.DataDir).PodsDir())); err != nil {
		h.T.Fatal(err)
	}
	h.Boot()
	h.After(time.Minute)
}

// RejectStateWrites makes every write to the state file fail in the kernel, until repair is called or the agent ends. It replaces the
// file's descriptor by a read-only one.
func (h *Host) RejectStateWrites() (repair func()) {
	h.T.Helper()
	must := func(err error) {
		h.T.Helper()
		if err != nil {
			h.T.Fatal(err)
		}
	}
	path := h.Loop.Fleet.DB.Path()
	open, _ := filepath.Glob("/proc/self/fd/*")
	i := slices.IndexFunc(open, func(link string) bool { target, _ := os.Readlink(link); return target == path })
	if i < 0 {
		h.T.Fatalf("%s is not open", path)
	}
	fd, err := strconv.Atoi(filepath.Base(open[i]))
	must(err)
	reopen := func(flag int) {
		f, err := os.OpenFile(path, flag, 0)
		must(err)
		must(unix.Dup3(int(f.Fd()), fd, unix.O_CLOEXEC))
		must(f.Close())
	}
	h.Quiet()
	must(unix.Flock(fd, unix.LOCK_UN)) // the memory map would keep the lock of the replaced descriptor
	reopen(os.O_RDONLY)
	return func() { reopen(os.O_RDWR) }
}

const OneDay = 24 * time.Hour

// AddEphemeral starts an ephemeral host, and waits until all hosts show it.
func (f *Fleet) AddEphemeral(name string, validity time.Duration) *FleetHost {
	f.T.Helper()
	h := f.Prepare(name, false)
	pair, err := f.Authority.IssueHost(pki.Host{Node: name, Ephemeral: true, Validity: validity}, time.Now())
	if err == nil {
		err = pki.HostKit{CA: f.Authority.TrustedPEM(), Pair: pair}.Write(h.Config.API.PKI, true)
	}
	if err != nil {
		f.T.Fatal(err)
	}
	f.Hosts = append(f.Hosts, h)
	h.Boot()
	f.Within(time.Minute, name+" is ready", f.AllReady)
	return h
}

// SkipTime stops the running hosts for a time. That costs much less than letting them idle.
func (f *Fleet) SkipTime(d time.Duration) {
	running := f.Up()
	for _, h := range running {
		h.Kill()
	}
	time.Sleep(d)
	for _, h := range running {
		h.Boot()
	}
}

func (h *FleetHost) Label(node, key, value string) {
	h.T.Helper()
	if err := h.ChangeNodeOf(node, func(n *corev1.Node) { n.Labels[key] = value }); err != nil {
		h.T.Fatal(err)
	}
}

// RebootCleanly stops the pods with the host, and boots it again.
func (h *Host) RebootCleanly() {
	h.ShutDown()
	h.After(time.Minute)
	h.Stop()
	h.Fake.Reboot()
	h.Boot()
}

// PowerOff shuts the host down cleanly.
func (h *FleetHost) PowerOff() {
	<-h.ShutDown()
	h.PowerCut()
}

// Press has the host measure r, at once and from now on.
func (h *Host) Press(r hostinfo.Supplies) {
	h.T.Helper()
	h.supplies.Store(&r)
	if err := h.Do(func() error { h.Loop.Hosts.UpdatePressure(r); return nil }); err != nil {
		h.T.Fatal(err)
	}
}

// Supply has the host find r at its next measurement, and from then on.
func (h *Host) Supply(r hostinfo.Supplies) { h.supplies.Store(&r) }

// FullDisk is a host whose nodefs has a twentieth left.
var FullDisk = hostinfo.Supplies{Nodefs: hostinfo.Supply{Total: 100, Free: 5}}

// HalfBreak has the faults that leave a host alive in gossip. Each returns its repair.
var HalfBreak = map[string]func(f *Fleet, h *FleetHost) (repair func()){
	"cannot save": func(_ *Fleet, h *FleetHost) func() { return h.RejectStateWrites() },
	"has no connections": func(f *Fleet, h *FleetHost) func() {
		f.Net.Drop(func(t clustertest.Traffic) bool {
			return t.Stream && (t.From == h.Config.Node.Name || t.To == h.Config.Node.Name)
		})
		return func() { f.Net.Drop(nil) }
	},
}

// FillDisk keeps what the planner remembers from being written, as long as the agent runs.
func (h *FleetHost) FillDisk() {
	h.T.Helper()
	none, err := bbolt.Open(filepath.Join(h.T.TempDir(), "none"), 0o600, &bbolt.Options{NoSync: true})
	if err == nil {
		err = none.Close()
	}
	if err != nil {
		h.T.Fatal(err)
	}
	_ = h.Do(func() error { h.Loop.State.DB = none; return nil })
}

// ShutDown has the host go down; the channel is closed when its agent would end.
func (h *Host) ShutDown() <-chan struct{} {
	a := h.Agent()
	done := make(chan struct{})
	go func() { defer close(done); a.ShutDown(context.Background()) }()
	h.Quiet()
	return done
}

func (h *Host) MustChangeNode(change func(*corev1.Node)) {
	h.T.Helper()
	if err := h.ChangeNode(change); err != nil {
		h.T.Fatal(err)
	}
}

func (h *Host) TaintNoExecute() {
	h.MustChangeNode(func(n *corev1.Node) {
		n.Spec.Taints = []corev1.Taint{{Key: "broken", Effect: corev1.TaintEffectNoExecute}}
	})
}

// Isolate separates the named hosts from all others.
func (f *Fleet) Isolate(names ...string) {
	f.Net.Partition(names, slices.DeleteFunc(NamesOf(f.Hosts), func(name string) bool { return slices.Contains(names, name) }))
}
