package agent_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

// withProdCertificates runs a fleet without hosts whose authority has the name prod. older means that an older release has created it.
func withProdCertificates(t *testing.T, older bool, run func(t *testing.T, f *agenttest.Fleet)) {
	t.Helper()
	agenttest.WithFleet(t, 0, func(t *testing.T, f *agenttest.Fleet) {
		var err error
		if f.Authority = agenttest.NewAuthority(t); older {
			f.Authority, err = pki.NewAuthority("prod", time.Now()) // without a level
		}
		if err != nil {
			t.Fatal(err)
		}
		run(t, f)
	})
}

// addNamed starts a door with a cluster.name. With the name picket it behaves like an older release without a cluster.name.
func addNamed(f *agenttest.Fleet, node, fleet string) *agenttest.FleetHost {
	h := f.Prepare(node, true)
	h.Config.Cluster.Name = fleet
	f.Hosts = append(f.Hosts, h)
	h.Boot()
	return h
}

func restartNamed(h *agenttest.FleetHost, fleet string) {
	h.Kill()
	h.Config.Cluster.Name = fleet
	h.Boot()
}

// nameCondition returns the message of a condition about the fleet's name.
func nameCondition(h *agenttest.FleetHost, kind corev1.NodeConditionType) (message string) {
	_ = h.Do(func() error { message = h.Loop.Node.Report.Problems[kind].Message; return nil })
	return message
}

func isOneFleet(f *agenttest.Fleet, name string) {
	f.T.Helper()
	f.Within(time.Minute, "all are ready", f.AllReady)
	for _, h := range f.Hosts {
		if is, problems := h.Loop.Fleet.Settings.Name, nameCondition(h, condition.FleetNameChanged.Type)+nameCondition(h, condition.FleetNameMismatch.Type); is != name || problems != "" {
			f.T.Errorf("%s is in the fleet %s, want %s; its conditions: %s", h.Config.Node.Name, is, name, problems)
		}
	}
}

func TestFleetNameComesFromTheCertificates(t *testing.T) {
	for _, older := range []bool{false, true} {
		withProdCertificates(t, older, func(_ *testing.T, f *agenttest.Fleet) {
			addNamed(f, "host-01", "")
			addNamed(f, "host-02", "prod")
			addNamed(f, "host-03", "")
			isOneFleet(f, "prod")
		})
	}
}

// A host that asks for the name does not answer, not even itself.
func TestFirstHostUsesTheCertifiedName(t *testing.T) {
	withProdCertificates(t, true, func(t *testing.T, f *agenttest.Fleet) {
		h := addNamed(f, "host-01", "")
		h.Kill()
		h.Config.Cluster.Join = []string{h.Machine.Addr().String() + ":9745"}
		if (agent.FleetNamer{Config: &h.Config, Trust: h.Trust}).HasSeedIn(agent.DefaultFleet) {
			t.Error("it takes its own answer for that of a fleet")
		}
		h.Boot()
		isOneFleet(f, "prod")
	})
}

// A fleet runs under another name than its certificates have. Nothing restarts, and a host with the same configuration joins.
func TestFleetWithAnotherNameThanItsCertificates(t *testing.T) {
	for runsAs, configured := range map[string]string{agent.DefaultFleet: "", "other": "other"} {
		withProdCertificates(t, true, func(t *testing.T, f *agenttest.Fleet) {
			one, two := addNamed(f, "host-01", runsAs), addNamed(f, "host-02", runsAs)
			f.Within(time.Minute, "all are ready", f.AllReady)
			f.RunWeb(2)
			before := two.Running()[0].ID
			restartNamed(one, configured)
			restartNamed(two, configured)
			three := addNamed(f, "host-03", configured)
			isOneFleet(f, runsAs)
			f.Within(time.Minute, "the new host runs web", func() bool { return len(three.Running()) == 1 })
			if now := two.Running(); len(now) != 1 || now[0].ID != before {
				t.Errorf("the container was restarted: %+v", now)
			}
		})
	}
}

// An older release was restarted with the certificates before cluster.name was set, and has kept the name picket since.
func TestHostThatIsStuckInTheDefaultFleetJoins(t *testing.T) {
	for _, configured := range []string{"prod", ""} {
		withProdCertificates(t, true, func(t *testing.T, f *agenttest.Fleet) {
			one, stuck := addNamed(f, "host-01", "prod"), addNamed(f, "host-02", agent.DefaultFleet)
			stuck.Apply(agenttest.WebOf("busybox", ""))
			if _, err := (&agent.Backend{Loop: stuck.Loop}).Revoke(t.Context(), api.Revocation{User: "ana"}); err != nil {
				t.Fatal(err)
			}
			f.Within(time.Minute, "web runs", func() bool { return len(stuck.Running()) == 1 })
			before := stuck.Running()[0].ID
			restartNamed(stuck, configured)
			isOneFleet(f, "prod")
			f.Within(2*time.Minute, "its DaemonSet is the fleet's", func() bool { return one.WebReady(2, 2) })
			if now := stuck.Running(); len(now) != 1 || now[0].ID != before {
				t.Errorf("the container was restarted: %+v", now)
			}
			f.Within(2*time.Minute, "its revocation is the fleet's", func() bool {
				_, known := one.Loop.Store.Get(objects.RevocationOfUser("ana"))
				return known
			})
		})
	}
}

func TestFleetOfOneKeepsItsName(t *testing.T) {
	withProdCertificates(t, true, func(_ *testing.T, f *agenttest.Fleet) {
		restartNamed(addNamed(f, "host-01", agent.DefaultFleet), "")
		addNamed(f, "host-02", "")
		isOneFleet(f, agent.DefaultFleet)
	})
}

func TestClusterNameThatContradictsTheCertificates(t *testing.T) {
	withProdCertificates(t, false, func(t *testing.T, f *agenttest.Fleet) {
		addNamed(f, "host-01", "")
		h := addNamed(f, "host-02", "prd")
		time.Sleep(time.Minute)
		if got := nameCondition(h, condition.FleetNameMismatch.Type); !strings.Contains(got, "cluster.name is prd") || !strings.Contains(got, "for the fleet prod") || !strings.Contains(got, "remove cluster.name") {
			t.Errorf("the condition is %q", got)
		}
		restartNamed(h, "")
		isOneFleet(f, "prod")
		f.RunWeb(2)

		restartNamed(h, "prd")
		if got := nameCondition(h, condition.FleetNameChanged.Type); !strings.Contains(got, "Set cluster.name to prod") {
			t.Errorf("the condition is %q", got)
		}
		running, corrected := h.Agent(), h.Config
		corrected.Cluster.Name = ""
		if restart, err := running.Reload(corrected); err != nil || len(restart) > 0 {
			t.Errorf("after the correction, %q need a restart: %v", restart, err)
		}
		isOneFleet(f, "prod")
	})
}

// The package has started picketd, and a Secret was applied, before the host gets the certificates of a new fleet.
func TestSingleHostBecomesTheFirstOfANewFleet(t *testing.T) {
	withProdCertificates(t, false, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Prepare("host-01", true)
		agenttest.Certify(t, h.Config, nil)
		h.Host.Boot()
		h.Apply(agenttest.LoginOf)
		h.Stop()
		h.Certify(true)
		f.Hosts = append(f.Hosts, h)
		h.Boot()
		plain := f.Add("host-02", false)
		isOneFleet(f, "prod")
		time.Sleep(2 * time.Minute)
		if level := plain.Levels().Level; level != fleetlevel.Known || !h.HasSecret("login") || plain.HasSecret("login") {
			t.Errorf("the fleet is at level %d; the door has the Secret: %t, the plain host: %t", level, h.HasSecret("login"), plain.HasSecret("login"))
		}
	})
}
