package host

import (
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
)

// Prometheus' role node scrapes a Node's address at the port that Kubernetes has for its kubelet.
func TestNodeSaysWhereItsMetricsAre(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		o, ok := h.Loop.Cache.Get(nodes.Resource, "", "host-01")
		if !ok {
			t.Fatal("there is no Node")
		}
		if port := o.(*corev1.Node).Status.DaemonEndpoints.KubeletEndpoint.Port; port != 9747 {
			t.Errorf("it says port %d", port)
		}
	})
}

// That two hosts have one name is a condition of the Node, as long as it lasts.
func TestANameTakenTwiceIsShown(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		shown := func() corev1.NodeCondition {
			o, _ := h.Loop.Cache.Get(nodes.Resource, "", "host-01")
			return agenttest.ConditionOf(o.(*corev1.Node), condition.NameTakenTwice.Type)
		}
		for _, test := range []struct {
			lasts time.Duration
			want  corev1.NodeConditionType
		}{{time.Second, ""}, {30 * time.Second, condition.NameTakenTwice.Type}} { // a host that has moved is not two
			c := cluster.Conflict{Node: "host-01", Since: time.Now(), Last: time.Now().Add(test.lasts)}
			if err := h.Do(func() error { h.Loop.Hosts.PublishNameConflicts([]cluster.Conflict{c}); return nil }); err != nil {
				t.Fatal(err)
			}
			if got := shown(); got.Type != test.want {
				t.Errorf("after %s: %+v", test.lasts, got)
			}
		}
		h.After(2 * time.Minute)
		if c := shown(); c.Type != "" {
			t.Errorf("it is over, and shown is %+v", c)
		}
	})
}

// A configuration that is refused is a condition of the host's Node until one is taken.
func TestARefusedConfigurationIsShown(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		a := h.Agent()
		shown := func() corev1.NodeCondition {
			o, _ := h.Loop.Cache.Get(nodes.Resource, "", "host-01")
			return agenttest.ConditionOf(o.(*corev1.Node), condition.ConfigurationInvalid.Type)
		}
		a.Reloaded(errors.New("picketd.yaml:3: no\npicketd.yaml:4: neither"))
		if c := shown(); c.Status != corev1.ConditionTrue || c.Message != "picketd.yaml:3: no; picketd.yaml:4: neither" {
			t.Errorf("%+v", c)
		}
		a.Reloaded(nil)
		if c := shown(); c.Type != "" {
			t.Errorf("it is taken, and shown is %+v", c)
		}
		a.Config.Ignored = "picketd.yaml:2: mesh: unknown key"
		a.Reloaded(nil)
		if c := shown(); c.Reason != "UnknownKeys" || !strings.HasSuffix(c.Message, a.Config.Ignored) {
			t.Errorf("with a newer release's keys shown is %+v", c)
		}
	})
}

// All hosts hear that one runs with other values than its file has, until it does not.
func TestAPendingRestartIsShown(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		a := h.Agent()
		changed, moved := h.Config, h.Config
		changed.Runtime.PodCIDR = "10.99.0.0/16"
		moved.Cluster.Name, moved.Cluster.Join = "other", []string{"192.0.2.1:9745"} // hosts of another fleet are not joined under this name
		for _, test := range []struct {
			cfg  agent.Config
			want string
		}{{changed, "runtime.podCIDR"}, {moved, "cluster.name, cluster.join"}, {h.Config, ""}} {
			if _, err := a.Reload(test.cfg); err != nil {
				t.Fatal(err)
			}
			f.Within(10*time.Second, "the other host shows "+test.want, func() bool {
				o, _ := f.Hosts[1].Loop.Cache.Get(nodes.Resource, "", "host-01")
				c := agenttest.ConditionOf(o.(*corev1.Node), condition.RestartNeeded.Type)
				if test.want == "" {
					return c.Type == ""
				}
				return strings.HasPrefix(c.Message, "restart needed: "+test.want+" changed in ")
			})
		}
	})
}

// Rules of the host that refuse what pods send are a condition of its Node until they let it through.
func TestRulesThatRefusePodsAreShown(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		for _, refused := range []string{"", "nftables: say this", ""} {
			h.Fake.SetNetworkRefused(refused)
			h.After(agent.PressureInterval)
			if shown := h.ComplaintOf(condition.PodNetworkRefused.Type); shown != refused {
				t.Errorf("shown is %q, want %q", shown, refused)
			}
		}
	})
}
