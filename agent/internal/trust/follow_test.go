package trust

import (
	"crypto/ed25519"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// managedFleet has hosts whose files picketd maintains, and the administrator's directory.
type managedFleet struct {
	*agenttest.Fleet
	dir      string
	delivery pki.Delivery
}

// withManagedFleet starts hosts that run web. Those whose names begin with "door" are doors; the others were admitted by the renewer.
func withManagedFleet(t *testing.T, names []string, test func(t *testing.T, f *managedFleet)) {
	agenttest.WithFleet(t, 0, func(t *testing.T, fleet *agenttest.Fleet) {
		f := &managedFleet{Fleet: fleet, dir: t.TempDir()}
		_, _, err := pki.InitFleet(f.dir, "picket", fleetlevel.Known, time.Now())
		f.must(err)
		_, _, err = pki.MakeAdmittingRenewer(f.dir, pki.RenewerValidity, false, time.Now())
		f.must(err)
		f.Authority, err = pki.ReadAuthority(f.dir)
		f.must(err)
		for _, name := range names {
			f.join(name)
		}
		f.Within(time.Minute, "all are ready", f.AllReady)
		f.Hosts[0].Apply(agenttest.WebOf("busybox", ""))
		f.settle("the fleet runs")
		test(t, f)
	})
}

func (f *managedFleet) must(err error) {
	f.T.Helper()
	if err != nil {
		f.T.Fatal(err)
	}
}

func (f *managedFleet) join(name string) {
	door := strings.HasPrefix(name, "door")
	h := f.Prepare(name, door)
	h.Config.Cluster.GossipKeys = h.PKIFile(pki.FileGossipKeys)
	f.must(os.WriteFile(h.Config.Cluster.GossipKeys, []byte(agenttest.ReadText(f.T, filepath.Join(f.dir, pki.FileGossipKeys))), 0o600))
	f.must(os.WriteFile(h.PKIFile(pki.FileManaged), nil, 0o600))
	pair, err := tls.LoadX509KeyPair(h.PKIFile(pki.FileHost), h.PKIFile(pki.FileHostKey))
	f.must(err)
	if door {
		f.must(f.Authority.Record(f.dir, pair.Leaf, ""))
		takeRenewKey(h, f.dir)
	} else {
		r, err := pki.ReadRenewer(f.dir)
		f.must(err)
		cert, err := r.Admit(pki.Admission{Node: name, Key: pair.Leaf.PublicKey.(ed25519.PublicKey), Token: "1"}, time.Now())
		f.must(errors.Join(err, os.WriteFile(h.PKIFile(pki.FileHost), cert, 0o600)))
	}
	f.Hosts = append(f.Hosts, h)
	h.Boot()
}

// deliver does what picket pki deliver does.
func (f *managedFleet) deliver(certify bool) {
	f.T.Helper()
	f.must(f.delivery.ReadFiles(f.dir))
	if certify {
		keys := map[string]string{}
		for _, h := range f.Hosts {
			if n := f.Hosts[0].Loop.NodeObject(h.Config.Node.Name); n != nil {
				keys[n.Name] = n.Annotations[pki.AnnotationManagedKey]
			}
		}
		f.must(f.delivery.Certify(f.dir, keys, time.Now()))
	}
	f.delivery.Time = time.Now()
	f.store(f.delivery)
}

func (f *managedFleet) store(d pki.Delivery) {
	text, err := json.Marshal(d)
	f.must(err)
	f.Hosts[0].Apply(fmt.Sprintf("{apiVersion: v1, kind: Secret, metadata: {name: %s, namespace: %s}, data: {%s: %s}}",
		pki.DeliveryName, pki.DeliveryNamespace, pki.DeliveryKey, base64.StdEncoding.EncodeToString(text)))
	time.Sleep(10 * time.Second)
}

func (f *managedFleet) rotateAuthority() {
	f.T.Helper()
	s, err := pki.ReadSuccession(f.dir, time.Now())
	f.must(err)
	s, err = s.Begin(time.Now())
	f.must(err)
	f.deliver(false)
	s, err = s.Sign()
	f.must(err)
	f.deliver(true)
	_, err = s.Drop()
	f.must(err)
	f.deliver(true)
	f.Authority, err = pki.ReadAuthority(f.dir)
	f.must(err)
}

func (f *managedFleet) rotateGossipKey() {
	f.T.Helper()
	keys, err := pki.AddGossipKey(f.dir, time.Now())
	f.must(err)
	f.deliver(false)
	_, _, err = pki.SwitchGossipKey(f.dir, keys.Fingerprints()[1])
	f.must(err)
	f.deliver(false)
	_, _, err = pki.DropGossipKeys(f.dir)
	f.must(err)
	f.deliver(false)
}

// hasFiles reports whether a host has the same files as the administrator.
func (f *managedFleet) hasFiles(h *agenttest.FleetHost, names ...string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		return agenttest.ReadText(f.T, h.PKIFile(name)) != agenttest.ReadText(f.T, filepath.Join(f.dir, name))
	})
}

func outdatedKeys(h *agenttest.FleetHost) string {
	return agenttest.ConditionOf(h.Loop.NodeObject(h.Config.Node.Name), condition.KeysOutdated.Type).Message
}

// settle waits until the running hosts use the administrator's files, see each other's new certificates and report no problem.
func (f *managedFleet) settle(what string) {
	f.T.Helper()
	f.Within(2*time.Minute, what, func() bool {
		time.Sleep(time.Second)
		return f.AllReady() && f.Everywhere(func(h *agenttest.FleetHost) bool {
			self := f.Hosts[0].Loop.NodeObject(h.Config.Node.Name)
			return f.hasFiles(h, pki.FileCA, pki.FileGossipKeys) && (!h.Loop.Fleet.SelfIsDoor() || f.hasFiles(h, pki.FileRenewKey)) &&
				len(h.Running()) == 1 && self.Annotations[pki.AnnotationManagedKey] != "" &&
				self.Annotations[pki.AnnotationAuthorities] == strings.Join(f.Hosts[0].Trust.Identity().Trusted(), ",") &&
				outdatedKeys(h)+certificateProblem(h)+agenttest.ConditionOf(self, condition.AuthorityReplaced.Type).Message == ""
		})
	})
}

func (f *managedFleet) containerIDs() (ids []string) {
	for _, h := range f.Hosts {
		ids = append(ids, h.Running()[0].ID)
	}
	return ids
}

// A door and a plain host are down during two rotations of the authority and one of the gossip key; another host is cut off.
func TestManagedHostsFollowRotations(t *testing.T) {
	withManagedFleet(t, []string{"door-1", "door-2", "up", "down", "cut"}, func(t *testing.T, f *managedFleet) {
		containers, old := f.containerIDs(), f.Named("up").Leaf()
		f.Named("door-2").Kill()
		f.Named("down").Kill()
		f.Net.Partition([]string{"cut"}, []string{"door-1", "door-2", "up", "down"})
		f.rotateAuthority()
		f.rotateGossipKey()
		f.rotateAuthority()
		if up := f.Named("up"); !f.hasFiles(up, pki.FileCA, pki.FileGossipKeys) || f.Hosts[0].NodeReady("up") != "True" {
			t.Fatalf("a running host has not followed: %s\n%s", outdatedKeys(up), f.Report())
		}
		f.Named("down").Boot()
		f.Named("door-2").Boot()
		f.Net.Heal()
		f.settle("all have returned")
		if _, err := f.Hosts[0].Loop.Fleet.Peers.Caller(old); err == nil {
			t.Error("a certificate from before the rotation is accepted")
		}
		for _, h := range f.Hosts {
			h.Kill()
			h.Boot()
		}
		f.settle("all have restarted")
		if now := f.containerIDs(); !slices.Equal(now, containers) {
			t.Errorf("containers were restarted: %v, then %v", containers, now)
		}
		for _, h := range f.Hosts {
			if aside, _ := filepath.Glob(agent.DataDir(h.Config.DataDir).StatePath() + ".*"); len(aside) > 0 {
				t.Errorf("the state was archived: %v", aside)
			}
		}
		f.join("late")
		f.settle("a new host runs what was signed before the rotations")
	})
}

func TestWhoCannotFollow(t *testing.T) {
	longtest.SkipIfShort(t)
	withManagedFleet(t, []string{"door-1", "deleted", "missed", "other-key"}, func(t *testing.T, f *managedFleet) {
		door := f.Hosts[0]
		outdated := func(h *agenttest.FleetHost, why string) {
			t.Helper()
			f.Within(time.Minute, h.Config.Node.Name+" reports: "+why, func() bool { return strings.Contains(outdatedKeys(h), why) })
			if f.hasFiles(h, pki.FileCA) || f.hasFiles(h, pki.FileGossipKeys) {
				t.Errorf("%s has got new files", h.Config.Node.Name)
			}
		}
		f.must(door.Delete(nodes.Resource, "", "deleted"))
		f.Named("missed").Kill()
		f.Named("other-key").Kill()
		f.Named("other-key").Certify(false) // valid under the old authority, but the fleet has never seen this key
		f.rotateGossipKey()
		f.rotateAuthority()
		outdated(f.Named("deleted"), "was deleted")
		f.Named("deleted").Kill()
		f.Named("other-key").Boot()
		outdated(f.Named("other-key"), "no host with this name and key")
		f.Named("other-key").Kill()

		for i := range f.delivery.Changes {
			f.delivery.Changes[i].Time = f.delivery.Changes[i].Time.Add(-pki.ReturnWindow) // faster than waiting
		}
		f.store(f.delivery)
		f.Named("missed").Boot()
		outdated(f.Named("missed"), "has not been in use for 30 days")
	})
}

// An old delivery, as from a backup, changes nothing and is reported. So is a file that cannot be written.
func TestFailuresToFollowAreReported(t *testing.T) {
	withManagedFleet(t, []string{"door-1", "plain"}, func(t *testing.T, f *managedFleet) {
		door, plain := f.Hosts[0], f.Hosts[1]
		shown := func(why string) func() bool {
			return func() bool {
				return strings.Contains(agenttest.ConditionOf(door.Loop.NodeObject("plain"), condition.KeysOutdated.Type).Message, why)
			}
		}
		f.deliver(false)
		old := f.delivery
		f.rotateGossipKey()
		f.store(old)
		f.Within(time.Minute, "the old delivery is reported", shown("picket pki deliver"))
		if !f.hasFiles(door, pki.FileGossipKeys) || !f.hasFiles(plain, pki.FileGossipKeys) {
			t.Error("the old gossip key is back")
		}
		f.deliver(false)
		f.settle("a new delivery repairs it")
		f.store(pki.Delivery{Time: time.Now(), GossipKeys: old.GossipKeys})
		f.Within(time.Minute, "the delivery of another fleet is reported", shown("does not match the CA bundle of door-1"))

		obstacle := plain.PKIFile(".gossip.keys.new")
		f.must(os.MkdirAll(filepath.Join(obstacle, "x"), 0o700))
		_, err := pki.AddGossipKey(f.dir, time.Now())
		f.must(err)
		f.deliver(false)
		f.Within(time.Minute, "the failed write is reported", shown("cannot write"))
		f.must(os.RemoveAll(obstacle))
		f.settle("the host retries")

		// The plain host misses the delivery, and its certificate is refused. Gossip still works, and it does not restart.
		_, _, err = pki.MakeRenewer(f.dir, pki.RenewerValidity, true, time.Now())
		f.must(err)
		f.Net.Partition([]string{"door-1"}, []string{"plain"})
		f.deliver(true)
		f.Net.Heal()
		f.settle("it follows a replaced renewer")
	})
}
