package store

import (
	"crypto/sha256"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/spec/hostlabels"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// addOfLevel starts a host of a release that supports a level.
func addOfLevel(f *agenttest.Fleet, name string, door bool, level uint) *agenttest.FleetHost {
	h := f.Prepare(name, door)
	f.Hosts = append(f.Hosts, h)
	h.Becomes(level)
	return h
}

func TestFirstSecretOfANewFleetIsProtected(t *testing.T) {
	agenttest.WithFleet(t, 0, func(t *testing.T, f *agenttest.Fleet) {
		door, plain := f.Add("host-01", true), f.Add("host-02", false)
		f.Within(time.Minute, "both are ready", f.AllReady)
		door.Apply(agenttest.LoginOf)
		time.Sleep(10 * time.Second)
		if level := plain.Levels().Level; level != fleetlevel.Known {
			t.Errorf("the fleet is at level %d", level)
		}
		if plain.HasSecret("login") || plain.DiskHolds(agenttest.LoginValue) || door.DiskHolds(agenttest.LoginValue) {
			t.Error("the Secret is on the plain host, or readable on a disk")
		}
		if key, known := plain.Loop.Store.Get(objects.HashKey); !known || !key.Withheld {
			t.Error("the key of the Secret's version is missing, or is not withheld from the plain host")
		}
	})
}

func TestDoorsThatStartTogetherCreateOneHashKey(t *testing.T) {
	agenttest.WithFleet(t, 0, func(t *testing.T, f *agenttest.Fleet) {
		f.Net.SetFaults(clustertest.Faults{Delay: 20 * time.Millisecond})
		f.Hosts = []*agenttest.FleetHost{f.Prepare("host-01", true), f.Prepare("host-02", true)}
		for i, h := range f.Hosts {
			h.Config.Cluster.Join = []string{f.Hosts[1-i].Machine.Addr().String() + ":9745"}
			h.Boot()
		}
		keys := map[[sha256.Size]byte]bool{}
		for range 3000 {
			for _, h := range f.Hosts {
				if key, exists := h.Loop.Store.Get(objects.HashKey); exists {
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
	const previous = fleetlevel.Previous
	for name, c := range map[string]struct{ mark, otherHost, want uint }{
		"an existing fleet":                {0, fleetlevel.Known, fleetlevel.Lowest},
		"an authority of an early release": {fleetlevel.Lowest - 1, fleetlevel.Known, fleetlevel.Lowest},
		"an authority of the lowest level": {fleetlevel.Lowest, fleetlevel.Known, fleetlevel.Lowest},
		"an authority of a later release":  {fleetlevel.Known + 1, fleetlevel.Known, fleetlevel.Known},
		"a host of the last release":       {fleetlevel.Known, previous, previous},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleetAt(t, c.mark, 0, func(t *testing.T, f *agenttest.Fleet) {
				addOfLevel(f, "host-02", false, c.otherHost) // first, because a door chooses the level when it starts
				door := f.Add("host-01", true)
				time.Sleep(time.Minute)
				door.Apply(agenttest.LoginOf)
				if level := door.Loop.Fleet.StoredLevel(); level != c.want {
					t.Errorf("the fleet is at level %d, want %d", level, c.want)
				}
			})
		})
	}
}

func TestIgnoredRestrictedLabelIsReported(t *testing.T) {
	agenttest.WithFleet(t, 0, func(t *testing.T, f *agenttest.Fleet) {
		const label = hostlabels.RestrictedPrefix + "zone"
		door := f.Add("host-01", true)
		door.Apply(agenttest.LoginOf)
		plain := f.Prepare("host-02", false)
		plain.Config.Node.Labels[label] = "inner"
		f.Hosts = append(f.Hosts, plain)
		plain.Boot()
		f.Within(time.Minute, "both are ready", f.AllReady)
		reported := func() string {
			for _, c := range nodeOf(door, plain).Status.Conditions {
				if c.Type == condition.LabelsIgnored.Type {
					return c.Message
				}
			}
			return ""
		}
		f.Within(time.Minute, "the label is reported", func() bool { return strings.Contains(reported(), "picket label node host-02 "+label+"=inner") })
		if err := door.ChangeNodeOf("host-02", func(n *corev1.Node) { n.Labels[label] = "inner" }); err != nil {
			t.Fatal(err)
		}
		f.Within(time.Minute, "the condition is gone", func() bool { return reported() == "" })
	})
}

// Doors that start a fleet at the same time choose different keys for the versions of Secrets, so one file gives them different versions.
func TestDoorsApplyTheSameSecretToANewFleet(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithFleet(t, 0, func(t *testing.T, f *agenttest.Fleet) {
		for _, name := range []string{"host-01", "host-02", "host-03"} {
			f.Hosts = append(f.Hosts, f.Prepare(name, true))
		}
		doors, keys := f.Hosts, map[cluster.Version]bool{}
		f.Net.Partition([]string{"host-01"}, []string{"host-02"}, []string{"host-03"})
		for _, door := range doors {
			door.Boot()
			door.After(cluster.SyncTimeout)
			door.Apply(agenttest.LoginOf)
			key, _ := door.Loop.Store.Get(objects.HashKey)
			keys[key.Version] = true
		}
		if len(keys) != len(doors) {
			t.Fatalf("the doors have chosen %d keys", len(keys))
		}
		f.Net.Heal()
		f.Add("host-04", false)
		time.Sleep(30 * time.Minute)
		versions := map[cluster.Version]bool{}
		for _, h := range f.Hosts {
			if events := h.EventsOf("Overwritten"); len(events) > 0 {
				t.Errorf("%s reports %q", h.Config.Node.Name, events)
			}
			o, _ := h.Loop.Store.Get("Secret/default/login")
			versions[o.Version] = true
		}
		if len(versions) != 1 || !doors[0].HasSecret("login") {
			t.Errorf("the hosts have %d versions of the Secret", len(versions))
		}
	})
}
