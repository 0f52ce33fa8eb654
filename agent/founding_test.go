package agent

import (
	"crypto/sha256"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// withNewFleet runs a fleet without hosts, whose authority was created a week ago for a new fleet at a level.
func withNewFleet(t *testing.T, level uint, run func(t *testing.T, f *testFleet)) {
	t.Helper()
	withFleet(t, 0, func(t *testing.T, f *testFleet) {
		var err error
		if f.authority, _, err = pki.InitFleet(t.TempDir(), "picket", level, time.Now()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(7 * 24 * time.Hour)
		run(t, f)
	})
}

// addOfLevel starts a host of a release that supports a level.
func (f *testFleet) addOfLevel(name string, door bool, level uint) *fleetHost {
	h := f.prepare(name, door)
	f.hosts = append(f.hosts, h)
	h.becomes(level)
	return h
}

func TestFirstSecretOfANewFleetIsProtected(t *testing.T) {
	withNewFleet(t, fleetlevel.Known, func(t *testing.T, f *testFleet) {
		door, plain := f.add("host-01", true), f.add("host-02", false)
		f.within(time.Minute, "both are ready", f.allReady)
		door.apply(loginOf)
		time.Sleep(10 * time.Second)
		if level := plain.levels().Level; level != fleetlevel.Known {
			t.Errorf("the fleet is at level %d", level)
		}
		if plain.hasSecret("login") || plain.diskHolds(loginValue) || door.diskHolds(loginValue) {
			t.Error("the Secret is on the plain host, or readable on a disk")
		}
		if key, known := plain.loop.Store.Get(objects.HashKey); !known || !key.Withheld {
			t.Error("the key of the Secret's version is missing, or is not withheld from the plain host")
		}
	})
}

func TestDoorsThatStartTogetherCreateOneHashKey(t *testing.T) {
	withNewFleet(t, fleetlevel.Known, func(t *testing.T, f *testFleet) {
		f.net.SetFaults(clustertest.Faults{Delay: 20 * time.Millisecond})
		f.hosts = []*fleetHost{f.prepare("host-01", true), f.prepare("host-02", true)}
		for i, h := range f.hosts {
			h.cfg.Cluster.Join = []string{f.hosts[1-i].machine.Addr().String() + ":9745"}
			h.boot()
		}
		keys := map[[sha256.Size]byte]bool{}
		for range 3000 {
			for _, h := range f.hosts {
				if key, exists := h.loop.Store.Get(objects.HashKey); exists {
					keys[key.Version.Hash] = true
				}
			}
			time.Sleep(10 * time.Millisecond)
		}
		if len(keys) != 1 {
			t.Errorf("the doors have had %d keys, want 1", len(keys))
		}
	})
}

func TestInitialLevel(t *testing.T) {
	const older = fleetlevel.Known - 1
	for name, c := range map[string]struct{ mark, otherHost, want uint }{
		"an existing fleet":                  {0, fleetlevel.Known, 0},
		"an authority of an earlier release": {older, fleetlevel.Known, older},
		"an authority of a later release":    {fleetlevel.Known + 1, fleetlevel.Known, fleetlevel.Known},
		"a host of an earlier release":       {fleetlevel.Known, older, older},
		"a host of the first release":        {fleetlevel.Known, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withNewFleet(t, c.mark, func(t *testing.T, f *testFleet) {
				f.addOfLevel("host-02", false, c.otherHost) // first, because a door chooses the level when it starts
				door := f.add("host-01", true)
				time.Sleep(time.Minute)
				door.apply(loginOf)
				if level := door.levels().Level; level != c.want {
					t.Errorf("the fleet is at level %d, want %d", level, c.want)
				}
			})
		})
	}
}

// The certificates were created by a newer picket than the hosts ran.
func TestFleetWithObjectsKeepsItsDayToDowngrade(t *testing.T) {
	withNewFleet(t, fleetlevel.Known, func(t *testing.T, f *testFleet) {
		door := f.addOfLevel("host-01", true, 0)
		door.apply(loginOf)
		door.becomes(fleetlevel.Known)
		door.apply(otherLogin)
		if s := door.levels(); s.Level != 0 || !strings.Contains(s.Unprotected(), "picket finish-upgrade") {
			t.Errorf("the fleet is at level %d, with the warning %q", s.Level, s.Unprotected())
		}
	})
}

func TestIgnoredRestrictedLabelIsReported(t *testing.T) {
	withNewFleet(t, fleetlevel.Known, func(t *testing.T, f *testFleet) {
		const label = nodes.RestrictedPrefix + "zone"
		door := f.add("host-01", true)
		door.apply(loginOf)
		plain := f.prepare("host-02", false)
		plain.cfg.Node.Labels[label] = "inner"
		f.hosts = append(f.hosts, plain)
		plain.boot()
		f.within(time.Minute, "both are ready", f.allReady)
		reported := func() string {
			for _, c := range door.nodeOf(plain).Status.Conditions {
				if c.Type == condition.LabelsIgnored.Type {
					return c.Message
				}
			}
			return ""
		}
		f.within(time.Minute, "the label is reported", func() bool { return strings.Contains(reported(), "picket label node host-02 "+label+"=inner") })
		if err := door.changeNodeOf("host-02", func(n *corev1.Node) { n.Labels[label] = "inner" }); err != nil {
			t.Fatal(err)
		}
		f.within(time.Minute, "the condition is gone", func() bool { return reported() == "" })
	})
}

// Doors that start a fleet at the same time choose different keys for the versions of Secrets, so one file gives them different versions.
func TestDoorsApplyTheSameSecretToANewFleet(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withNewFleet(t, fleetlevel.Known, func(t *testing.T, f *testFleet) {
		for _, name := range []string{"host-01", "host-02", "host-03"} {
			f.hosts = append(f.hosts, f.prepare(name, true))
		}
		doors, keys := f.hosts, map[cluster.Version]bool{}
		f.net.Partition([]string{"host-01"}, []string{"host-02"}, []string{"host-03"})
		for _, door := range doors {
			door.boot()
			door.after(cluster.SyncTimeout)
			door.apply(loginOf)
			key, _ := door.loop.Store.Get(objects.HashKey)
			keys[key.Version] = true
		}
		if len(keys) != len(doors) {
			t.Fatalf("the doors have chosen %d keys", len(keys))
		}
		f.net.Heal()
		f.add("host-04", false)
		time.Sleep(30 * time.Minute)
		versions := map[cluster.Version]bool{}
		for _, h := range f.hosts {
			if events := h.eventsOf("Overwritten"); len(events) > 0 {
				t.Errorf("%s reports %q", h.cfg.Node.Name, events)
			}
			o, _ := h.loop.Store.Get("Secret/default/login")
			versions[o.Version] = true
		}
		if len(versions) != 1 || !doors[0].hasSecret("login") {
			t.Errorf("the hosts have %d versions of the Secret", len(versions))
		}
	})
}
