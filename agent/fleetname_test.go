package agent

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/advice/condition"
)

// withProdCertificates runs a fleet without hosts whose authority has the name prod. older means that an older release has created it.
func withProdCertificates(t *testing.T, older bool, run func(t *testing.T, f *testFleet)) {
	t.Helper()
	withFleet(t, 0, func(t *testing.T, f *testFleet) {
		var err error
		if f.authority = newAuthority(t); !older {
			f.authority, _, err = pki.InitFleet(t.TempDir(), "prod", fleetlevel.Known, time.Now())
		}
		if err != nil {
			t.Fatal(err)
		}
		run(t, f)
	})
}

// addNamed starts a door with a cluster.name. With the name picket it behaves like an older release without a cluster.name.
func (f *testFleet) addNamed(node, fleet string) *fleetHost {
	h := f.prepare(node, true)
	h.cfg.Cluster.Name = fleet
	f.hosts = append(f.hosts, h)
	h.boot()
	return h
}

func (h *fleetHost) restartNamed(fleet string) {
	h.kill()
	h.cfg.Cluster.Name = fleet
	h.boot()
}

// nameCondition returns the message of a condition about the fleet's name.
func (h *fleetHost) nameCondition(kind corev1.NodeConditionType) (message string) {
	_ = h.do(func() error { message = h.loop.Node.Report.Problems[kind].Message; return nil })
	return message
}

func (f *testFleet) isOneFleet(name string) {
	f.t.Helper()
	f.within(time.Minute, "all are ready", f.allReady)
	for _, h := range f.hosts {
		if is, problems := h.loop.Fleet.Settings.Name, h.nameCondition(condition.FleetNameChanged.Type)+h.nameCondition(condition.FleetNameMismatch.Type); is != name || problems != "" {
			f.t.Errorf("%s is in the fleet %s, want %s; its conditions: %s", h.cfg.Node.Name, is, name, problems)
		}
	}
}

func TestFleetNameComesFromTheCertificates(t *testing.T) {
	for _, older := range []bool{false, true} {
		withProdCertificates(t, older, func(_ *testing.T, f *testFleet) {
			f.addNamed("host-01", "")
			f.addNamed("host-02", "prod")
			f.addNamed("host-03", "")
			f.isOneFleet("prod")
		})
	}
}

// A host that asks for the name does not answer, not even itself.
func TestFirstHostUsesTheCertifiedName(t *testing.T) {
	withProdCertificates(t, true, func(t *testing.T, f *testFleet) {
		h := f.addNamed("host-01", "")
		h.kill()
		h.cfg.Cluster.Join = []string{h.machine.Addr().String() + ":9745"}
		if (fleetNamer{cfg: &h.cfg, trust: h.trust}).hasSeedIn(defaultFleet) {
			t.Error("it takes its own answer for that of a fleet")
		}
		h.boot()
		f.isOneFleet("prod")
	})
}

// A fleet runs under another name than its certificates have. Nothing restarts, and a host with the same configuration joins.
func TestFleetWithAnotherNameThanItsCertificates(t *testing.T) {
	for runsAs, configured := range map[string]string{defaultFleet: "", "other": "other"} {
		withProdCertificates(t, true, func(t *testing.T, f *testFleet) {
			one, two := f.addNamed("host-01", runsAs), f.addNamed("host-02", runsAs)
			f.within(time.Minute, "all are ready", f.allReady)
			f.runWeb(2)
			before := two.running()[0].ID
			one.restartNamed(configured)
			two.restartNamed(configured)
			three := f.addNamed("host-03", configured)
			f.isOneFleet(runsAs)
			f.within(time.Minute, "the new host runs web", func() bool { return len(three.running()) == 1 })
			if now := two.running(); len(now) != 1 || now[0].ID != before {
				t.Errorf("the container was restarted: %+v", now)
			}
		})
	}
}

// An older release was restarted with the certificates before cluster.name was set, and has kept the name picket since.
func TestHostThatIsStuckInTheDefaultFleetJoins(t *testing.T) {
	for _, configured := range []string{"prod", ""} {
		withProdCertificates(t, true, func(t *testing.T, f *testFleet) {
			one, stuck := f.addNamed("host-01", "prod"), f.addNamed("host-02", defaultFleet)
			stuck.apply(webOf("busybox", ""))
			if _, err := stuck.raiseLevel(); err != nil {
				t.Fatal(err)
			}
			if _, err := (&backend{loop: stuck.loop}).Revoke(t.Context(), api.Revocation{User: "ana"}); err != nil {
				t.Fatal(err)
			}
			f.within(time.Minute, "web runs", func() bool { return len(stuck.running()) == 1 })
			before := stuck.running()[0].ID
			stuck.restartNamed(configured)
			f.isOneFleet("prod")
			f.within(2*time.Minute, "its DaemonSet is the fleet's", func() bool { return one.webReady(2, 2) })
			if now := stuck.running(); len(now) != 1 || now[0].ID != before {
				t.Errorf("the container was restarted: %+v", now)
			}
			f.within(2*time.Minute, "its revocation is the fleet's", func() bool {
				_, known := one.loop.Store.Get(objects.RevocationOfUser("ana"))
				return known
			})
		})
	}
}

func TestFleetOfOneKeepsItsName(t *testing.T) {
	withProdCertificates(t, true, func(_ *testing.T, f *testFleet) {
		f.addNamed("host-01", defaultFleet).restartNamed("")
		f.addNamed("host-02", "")
		f.isOneFleet(defaultFleet)
	})
}

func TestClusterNameThatContradictsTheCertificates(t *testing.T) {
	withProdCertificates(t, false, func(t *testing.T, f *testFleet) {
		f.addNamed("host-01", "")
		h := f.addNamed("host-02", "prd")
		time.Sleep(time.Minute)
		if got := h.nameCondition(condition.FleetNameMismatch.Type); !strings.Contains(got, "cluster.name is prd") || !strings.Contains(got, "for the fleet prod") || !strings.Contains(got, "remove cluster.name") {
			t.Errorf("the condition is %q", got)
		}
		h.restartNamed("")
		f.isOneFleet("prod")
		f.runWeb(2)

		h.restartNamed("prd")
		if got := h.nameCondition(condition.FleetNameChanged.Type); !strings.Contains(got, "Set cluster.name to prod") {
			t.Errorf("the condition is %q", got)
		}
		running, corrected := h.agent(), h.cfg
		corrected.Cluster.Name = ""
		if restart, err := running.Reload(corrected); err != nil || len(restart) > 0 {
			t.Errorf("after the correction, %q need a restart: %v", restart, err)
		}
		f.isOneFleet("prod")
	})
}

// The package has started picketd, and a Secret was applied, before the host gets the certificates of a new fleet.
func TestSingleHostBecomesTheFirstOfANewFleet(t *testing.T) {
	withProdCertificates(t, false, func(t *testing.T, f *testFleet) {
		h := f.prepare("host-01", true)
		certify(t, h.cfg, nil)
		h.testHost.boot()
		h.apply(loginOf)
		h.stop()
		h.certify(true)
		f.hosts = append(f.hosts, h)
		h.boot()
		plain := f.add("host-02", false)
		f.isOneFleet("prod")
		time.Sleep(2 * time.Minute)
		if level := plain.levels().Level; level != fleetlevel.Known || !h.hasSecret("login") || plain.hasSecret("login") {
			t.Errorf("the fleet is at level %d; the door has the Secret: %t, the plain host: %t", level, h.hasSecret("login"), plain.hasSecret("login"))
		}
	})
}
