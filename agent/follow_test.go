package agent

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

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// managedFleet has hosts whose files picketd maintains, and the administrator's directory.
type managedFleet struct {
	*testFleet
	dir      string
	delivery pki.Delivery
}

// withManagedFleet starts hosts that run web. Those whose names begin with "door" are doors; the others were admitted by the renewer.
func withManagedFleet(t *testing.T, names []string, test func(t *testing.T, f *managedFleet)) {
	withFleet(t, 0, func(t *testing.T, fleet *testFleet) {
		f := &managedFleet{testFleet: fleet, dir: t.TempDir()}
		_, _, err := pki.Init(f.dir, "picket", time.Now())
		f.must(err)
		_, _, err = pki.MakeAdmittingRenewer(f.dir, pki.RenewerValidity, false, time.Now())
		f.must(err)
		f.authority, err = pki.ReadAuthority(f.dir)
		f.must(err)
		for _, name := range names {
			f.join(name)
		}
		f.within(time.Minute, "all are ready", f.allReady)
		f.guard()
		f.hosts[0].apply(webOf("busybox", ""))
		f.settle("the fleet runs")
		test(t, f)
	})
}

func (f *managedFleet) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (h *fleetHost) pkiFile(name string) string { return filepath.Join(h.cfg.API.PKI, name) }

func (f *managedFleet) join(name string) {
	door := strings.HasPrefix(name, "door")
	h := f.prepare(name, door)
	h.cfg.Cluster.GossipKeys = h.pkiFile(pki.FileGossipKeys)
	f.must(os.WriteFile(h.cfg.Cluster.GossipKeys, []byte(readText(f.t, filepath.Join(f.dir, pki.FileGossipKeys))), 0o600))
	f.must(os.WriteFile(h.pkiFile(pki.FileManaged), nil, 0o600))
	pair, err := tls.LoadX509KeyPair(h.pkiFile(pki.FileHost), h.pkiFile(pki.FileHostKey))
	f.must(err)
	if door {
		f.must(f.authority.Record(f.dir, pair.Leaf, ""))
		h.takeRenewKey(f.dir)
	} else {
		r, err := pki.ReadRenewer(f.dir)
		f.must(err)
		cert, err := r.Admit(pki.Admission{Node: name, Key: pair.Leaf.PublicKey.(ed25519.PublicKey), Token: "1"}, time.Now())
		f.must(errors.Join(err, os.WriteFile(h.pkiFile(pki.FileHost), cert, 0o600)))
	}
	f.hosts = append(f.hosts, h)
	h.boot()
}

// deliver does what picket pki deliver does.
func (f *managedFleet) deliver(certify bool) {
	f.t.Helper()
	f.must(f.delivery.ReadFiles(f.dir))
	if certify {
		keys := map[string]string{}
		for _, h := range f.hosts {
			if n := f.hosts[0].loop.NodeObject(h.cfg.Node.Name); n != nil {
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
	f.hosts[0].apply(fmt.Sprintf("{apiVersion: v1, kind: Secret, metadata: {name: %s, namespace: %s}, data: {%s: %s}}",
		pki.DeliveryName, pki.DeliveryNamespace, pki.DeliveryKey, base64.StdEncoding.EncodeToString(text)))
	time.Sleep(10 * time.Second)
}

func (f *managedFleet) rotateAuthority() {
	f.t.Helper()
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
	f.authority, err = pki.ReadAuthority(f.dir)
	f.must(err)
}

func (f *managedFleet) rotateGossipKey() {
	f.t.Helper()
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
func (f *managedFleet) hasFiles(h *fleetHost, names ...string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		return readText(f.t, h.pkiFile(name)) != readText(f.t, filepath.Join(f.dir, name))
	})
}

func (h *fleetHost) outdatedKeys() string {
	return conditionOf(h.loop.NodeObject(h.cfg.Node.Name), condition.KeysOutdated.Type).Message
}

// settle waits until the running hosts use the administrator's files, see each other's new certificates and report no problem.
func (f *managedFleet) settle(what string) {
	f.t.Helper()
	f.within(2*time.Minute, what, func() bool {
		time.Sleep(time.Second)
		return f.allReady() && f.everywhere(func(h *fleetHost) bool {
			self := f.hosts[0].loop.NodeObject(h.cfg.Node.Name)
			return f.hasFiles(h, pki.FileCA, pki.FileGossipKeys) && (!h.loop.Fleet.SelfIsDoor() || f.hasFiles(h, pki.FileRenewKey)) &&
				len(h.running()) == 1 && self.Annotations[pki.AnnotationManagedKey] != "" &&
				self.Annotations[pki.AnnotationAuthorities] == strings.Join(f.hosts[0].trust.identity().Trusted(), ",") &&
				h.outdatedKeys()+h.certificateProblem()+conditionOf(self, condition.AuthorityReplaced.Type).Message == ""
		})
	})
}

func (f *managedFleet) containerIDs() (ids []string) {
	for _, h := range f.hosts {
		ids = append(ids, h.running()[0].ID)
	}
	return ids
}

// A door and a plain host are down during two rotations of the authority and one of the gossip key; another host is cut off.
func TestManagedHostsFollowRotations(t *testing.T) {
	withManagedFleet(t, []string{"door-1", "door-2", "up", "down", "cut"}, func(t *testing.T, f *managedFleet) {
		containers, old := f.containerIDs(), f.named("up").leaf()
		f.named("door-2").kill()
		f.named("down").kill()
		f.net.Partition([]string{"cut"}, []string{"door-1", "door-2", "up", "down"})
		f.rotateAuthority()
		f.rotateGossipKey()
		f.rotateAuthority()
		if up := f.named("up"); !f.hasFiles(up, pki.FileCA, pki.FileGossipKeys) || f.hosts[0].nodeReady("up") != "True" {
			t.Fatalf("a running host has not followed: %s\n%s", up.outdatedKeys(), f.report())
		}
		f.named("down").boot()
		f.named("door-2").boot()
		f.net.Heal()
		f.settle("all have returned")
		if _, err := f.hosts[0].loop.Fleet.Peers.Caller(old); err == nil {
			t.Error("a certificate from before the rotation is accepted")
		}
		for _, h := range f.hosts {
			h.kill()
			h.boot()
		}
		f.settle("all have restarted")
		if now := f.containerIDs(); !slices.Equal(now, containers) {
			t.Errorf("containers were restarted: %v, then %v", containers, now)
		}
		for _, h := range f.hosts {
			if aside, _ := filepath.Glob(h.cfg.data().statePath() + ".*"); len(aside) > 0 {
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
		door := f.hosts[0]
		outdated := func(h *fleetHost, why string) {
			t.Helper()
			f.within(time.Minute, h.cfg.Node.Name+" reports: "+why, func() bool { return strings.Contains(h.outdatedKeys(), why) })
			if f.hasFiles(h, pki.FileCA) || f.hasFiles(h, pki.FileGossipKeys) {
				t.Errorf("%s has got new files", h.cfg.Node.Name)
			}
		}
		f.must(door.delete(nodes.Resource, "", "deleted"))
		f.named("missed").kill()
		f.named("other-key").kill()
		f.named("other-key").certify(false) // valid under the old authority, but the fleet has never seen this key
		f.rotateGossipKey()
		f.rotateAuthority()
		outdated(f.named("deleted"), "was deleted")
		f.named("deleted").kill()
		f.named("other-key").boot()
		outdated(f.named("other-key"), "no host with this name and key")
		f.named("other-key").kill()

		for i := range f.delivery.Changes {
			f.delivery.Changes[i].Time = f.delivery.Changes[i].Time.Add(-pki.ReturnWindow) // faster than waiting
		}
		f.store(f.delivery)
		f.named("missed").boot()
		outdated(f.named("missed"), "has not been in use for 30 days")
	})
}

// An old delivery, as from a backup, changes nothing and is reported. So is a file that cannot be written.
func TestFailuresToFollowAreReported(t *testing.T) {
	withManagedFleet(t, []string{"door-1", "plain"}, func(t *testing.T, f *managedFleet) {
		door, plain := f.hosts[0], f.hosts[1]
		shown := func(why string) func() bool {
			return func() bool {
				return strings.Contains(conditionOf(door.loop.NodeObject("plain"), condition.KeysOutdated.Type).Message, why)
			}
		}
		f.deliver(false)
		old := f.delivery
		f.rotateGossipKey()
		f.store(old)
		f.within(time.Minute, "the old delivery is reported", shown("picket pki deliver"))
		if !f.hasFiles(door, pki.FileGossipKeys) || !f.hasFiles(plain, pki.FileGossipKeys) {
			t.Error("the old gossip key is back")
		}
		f.deliver(false)
		f.settle("a new delivery repairs it")
		f.store(pki.Delivery{Time: time.Now(), GossipKeys: old.GossipKeys})
		f.within(time.Minute, "the delivery of another fleet is reported", shown("does not match the CA bundle of door-1"))

		obstacle := plain.pkiFile(".gossip.keys.new")
		f.must(os.MkdirAll(filepath.Join(obstacle, "x"), 0o700))
		_, err := pki.AddGossipKey(f.dir, time.Now())
		f.must(err)
		f.deliver(false)
		f.within(time.Minute, "the failed write is reported", shown("cannot write"))
		f.must(os.RemoveAll(obstacle))
		f.settle("the host retries")

		// The plain host misses the delivery, and its certificate is refused. Gossip still works, and it does not restart.
		_, _, err = pki.MakeRenewer(f.dir, pki.RenewerValidity, true, time.Now())
		f.must(err)
		f.net.Partition([]string{"door-1"}, []string{"plain"})
		f.deliver(true)
		f.net.Heal()
		f.settle("it follows a replaced renewer")
	})
}
