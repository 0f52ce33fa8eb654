package agent_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// reportsAfterAMinute checks that each host reports all of its texts a minute from now, and still does later. A host without texts
// must report nothing.
func reportsAfterAMinute(f *agenttest.Fleet, want map[*agenttest.FleetHost][]string) {
	f.T.Helper()
	time.Sleep(time.Minute)
	for range 12 {
		for h, texts := range want {
			got := h.HostProblems()
			for _, text := range texts {
				if !strings.Contains(got, text) {
					f.T.Fatalf("%s does not report %q, but:\n%s", h.Config.Node.Name, text, got)
				}
			}
			if len(texts) == 0 && got != "" {
				f.T.Fatalf("%s reports:\n%s", h.Config.Node.Name, got)
			}
		}
		time.Sleep(5 * time.Second)
	}
}

func healthyAfterAMinute(f *agenttest.Fleet) {
	f.T.Helper()
	want := map[*agenttest.FleetHost][]string{}
	for _, h := range f.Up() {
		want[h] = nil
	}
	reportsAfterAMinute(f, want)
}

// The fleet is idle, so only the hosts' own checks can find these faults.
func TestBlockedPathsAreReported(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	const bad = "host-04"
	type traffic = clustertest.Traffic
	involved := func(p traffic) bool { return p.From == bad || p.To == bad }
	for name, c := range map[string]struct {
		drop func(p traffic) bool
		want string
	}{
		"9746 in":        {func(p traffic) bool { return p.Port == 9746 && p.Server == bad }, "cannot reach host-04 at 10.0.0.4:9746: timeout; open TCP port 9746"},
		"9746 in, new":   {func(p traffic) bool { return p.Port == 9746 && p.Server == bad && p.Opening }, "open TCP port 9746"},
		"9746 out":       {func(p traffic) bool { return p.Port == 9746 && involved(p) && p.Server != bad }, "open TCP port 9746 (checks of other hosts also fail)"},
		"9746 both":      {func(p traffic) bool { return p.Port == 9746 && involved(p) }, "open TCP port 9746"},
		"UDP in":         {func(p traffic) bool { return !p.Stream && p.To == bad }, "open UDP port 9745"},
		"UDP out":        {func(p traffic) bool { return !p.Stream && p.From == bad }, "open UDP port 9745"},
		"TCP 9745 in":    {func(p traffic) bool { return p.Stream && p.Port == 9745 && p.Server == bad }, "host-04 at 10.0.0.4:9745 over TCP: timeout; open TCP port 9745"},
		"TCP 9745 both":  {func(p traffic) bool { return p.Stream && p.Port == 9745 && involved(p) }, "open TCP port 9745"},
		"9745 both":      {func(p traffic) bool { return p.Port == 9745 && involved(p) }, "9745: timeout; open ports 9745 and 9746"},
		"large, in":      {func(p traffic) bool { return p.Size > 1400 && p.To == bad }, "check the MTU"},
		"large, out":     {func(p traffic) bool { return p.Size > 1400 && p.From == bad }, "check the MTU"},
		"large, in, out": {func(p traffic) bool { return p.Size > 1400 && involved(p) }, "check the MTU"},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
				time.Sleep(3 * time.Minute)
				f.Net.Drop(c.drop)
				want := []string{"\n" + bad + " ", c.want}
				reportsAfterAMinute(f, map[*agenttest.FleetHost][]string{f.Hosts[0]: want, f.Hosts[1]: want, f.Named(bad): want})
				f.Net.Heal()
				healthyAfterAMinute(f)
			})
		})
	}
}

// HostProblems compares the findings with the messages.
func TestHostsSendFindings(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door := f.Hosts[0]
		expect := func(text string) {
			t.Helper()
			f.Within(2*time.Minute, "the door reports "+text, func() bool { return strings.Contains(door.HostProblems(), text) })
			annotated := func(n *corev1.Node) bool { return n.Annotations[finding.Annotation] != "" }
			if !slices.ContainsFunc(core.ListCached[*corev1.Node](door.Loop.Env, nodes.Resource), annotated) {
				t.Fatalf("%s: no Node has findings", text)
			}
			f.Net.Heal()
			f.Within(2*time.Minute, "the problem is over", func() bool { return door.HostProblems() == "" })
		}
		blockUDP := func(p clustertest.Traffic) bool { return !p.Stream && p.To == "host-04" }
		f.Net.Drop(blockUDP)
		expect("open UDP port")
		f.Net.Drop(func(p clustertest.Traffic) bool { return p.Size > 1400 && p.To == "host-04" })
		expect("requests time out")

		h := f.Prepare("new", false)
		f.Hosts = append(f.Hosts, h)
		f.Net.Drop(func(p clustertest.Traffic) bool { return p.Port == 9745 && (p.From == "new" || p.To == "new") })
		h.Boot()
		expect("new cannot join")
	})
}

// writeGossipKey gives a host that is down a gossip key.
func writeGossipKey(h *agenttest.FleetHost, key string) {
	h.T.Helper()
	h.Config.Cluster.GossipKeys = filepath.Join(h.T.TempDir(), "gossip.keys")
	if err := os.WriteFile(h.Config.Cluster.GossipKeys, []byte(strings.Repeat(key, 43)+"=\n"), 0o600); err != nil {
		h.T.Fatal(err)
	}
}

func TestAHostThatNeverJoinedIsReported(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, c := range map[string]struct {
		fault     func(h *agenttest.FleetHost)
		own, door string // the door cannot know of a host that it cannot authenticate
	}{
		"9745 blocked": {
			func(h *agenttest.FleetHost) {
				h.Fleet.Net.Drop(func(p clustertest.Traffic) bool { return p.Port == 9745 && (p.From == "new" || p.To == "new") })
			},
			"new NotJoined: cannot reach 10.0.0.1:9745: timeout; open ports 9745 and 9746", "new PeerCannotJoin: reported by host-01: new cannot join the fleet: cannot reach 10.0.0.1:9745",
		},
		"wrong address": {func(h *agenttest.FleetHost) { h.Config.Cluster.Join = []string{"10.0.0.99:9745"} }, "cannot reach 10.0.0.99:9745: timeout", ""},
		"wrong port": {
			func(h *agenttest.FleetHost) { h.Config.Cluster.Join = []string{"10.0.0.1:9754"} },
			"cannot reach 10.0.0.1:9754: connection refused", "new cannot join the fleet",
		},
		"missing file": {
			func(h *agenttest.FleetHost) {
				h.Config.Cluster.Join = []string{"file:" + filepath.Join(h.Dir, "seeds")}
			},
			"no such file or directory; correct cluster.join", "",
		},
		"wrong gossip key": {func(h *agenttest.FleetHost) { writeGossipKey(h, "Q") }, "10.0.0.1:9745 uses a different gossip key", "uses a different gossip key"},
		"other authority": {
			func(h *agenttest.FleetHost) { certifyElsewhere(h) },
			"its certificate is rejected", "new PeerCannotJoin: reported by host-01: the host at 10.0.0.3:9745 sends gossip, but its certificate is rejected",
		},
		"other fleet name": {func(h *agenttest.FleetHost) { h.Config.Cluster.Name = "other" }, `not a gossip port of the fleet "other"; check cluster.name`, "new cannot join the fleet"},
		"stranger":         {func(h *agenttest.FleetHost) { certifyElsewhere(h); writeGossipKey(h, "Q") }, "uses a different gossip key", ""},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleet(t, 0, func(t *testing.T, f *agenttest.Fleet) {
				for _, name := range []string{"host-01", "host-02"} {
					h := f.Prepare(name, true)
					writeGossipKey(h, "A")
					f.Hosts = append(f.Hosts, h)
					h.Boot()
				}
				h := f.Prepare("new", false)
				writeGossipKey(h, "A")
				good := h.Config
				c.fault(h)
				f.Hosts = append(f.Hosts, h)
				h.Boot()
				want := map[*agenttest.FleetHost][]string{h: {c.own}, f.Hosts[1]: nil}
				if c.door != "" {
					want[f.Hosts[1]] = []string{c.door}
				}
				reportsAfterAMinute(f, want)
				if h.Loop.Fleet.WriteWarning() == "" {
					t.Error("a write would get no warning")
				}
				h.Kill()
				h.Wipe()
				f.Net.Heal()
				h.Config = good
				h.Certify(false)
				h.Boot()
				healthyAfterAMinute(f)
			})
		})
	}
}

// certifyElsewhere gives the host a certificate of another authority.
func certifyElsewhere(h *agenttest.FleetHost) {
	h.T.Helper()
	own := h.Fleet.Authority
	var err error
	if h.Fleet.Authority, err = pki.NewAuthority("picket", time.Now()); err != nil {
		h.T.Fatal(err)
	}
	h.Certify(false)
	h.Fleet.Authority = own
}

func TestUnusualSeedsAreHealthy(t *testing.T) {
	for name, c := range map[string]struct {
		others int
		join   []string
	}{
		"none":                        {0, nil},
		"itself":                      {0, []string{"10.0.0.1:9745"}},
		"itself, at a loopback alias": {0, []string{"127.0.1.1:9745"}},
		"one is dead":                 {1, []string{"10.0.0.99:9745", "10.0.0.1:9745", "file:/nonexistent"}},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleet(t, c.others, func(t *testing.T, f *agenttest.Fleet) {
				h := f.Prepare("new", true)
				h.Config.Cluster.Join = c.join
				f.Hosts = append(f.Hosts, h)
				h.Boot()
				healthyAfterAMinute(f)
				if warning := h.Loop.Fleet.WriteWarning(); warning != "" {
					t.Error(warning)
				}
			})
		})
	}
}

// Nothing shows that the survivor has a fault.
func TestTheLossOfTheOnlyOtherHostIsOneProblem(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.Hosts[0].Kill()
		time.Sleep(time.Minute)
		if got := f.Hosts[1].HostProblems(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "host-01 NodeStatusUnknown") {
			t.Errorf("it reports:%s", got)
		}
	})
}

func TestTheLastHostOfAFleetIsHealthy(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.Hosts[0].Leave() // the other's only seed
		healthyAfterAMinute(f)
		if warning := f.Hosts[1].Loop.Fleet.WriteWarning(); warning != "" {
			t.Error(warning)
		}
	})
}

// Constant writes, restarts, lost packets and round trips that are longer than a ping waits.
func TestABusyFleetOnABadNetworkReportsNoPaths(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		f.Hosts[0].Apply(agenttest.LoginOf)
		f.Hosts[0].Apply(agenttest.WebWithLogin("busybox", ""))
		f.Net.SetFaults(clustertest.Faults{Loss: 0.1, Delay: 110 * time.Millisecond, Jitter: 20 * time.Millisecond})
		for i := range longtest.Size(200, 400) {
			f.Hosts[0].Apply(strings.Replace(agenttest.LoginOf, agenttest.LoginValue, fmt.Sprint("v", i), 1))
			if i%50 == 49 {
				h := f.Hosts[1+i/50%3]
				h.Kill()
				time.Sleep(time.Duration(i/50) * time.Second)
				h.Boot()
			}
			time.Sleep(500 * time.Millisecond)
			for _, h := range f.Hosts {
				if health := h.Loop.Fleet.Replication.Health(); health != (cluster.Health{}) {
					t.Fatalf("%s reports %+v", h.Config.Node.Name, health)
				}
			}
		}
	})
}

// The seeds find each other, and have never failed for the other hosts.
func TestSeedsThatReturnAtOnceWithoutStateRejoin(t *testing.T) {
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		time.Sleep(5 * time.Minute)
		f.Net.Drop(func(p clustertest.Traffic) bool { return !p.Stream && p.Size > 120 }) // pings pass; gossip that would end it by luck does not
		for _, h := range f.Hosts[:2] {
			h.Kill()
			h.Wipe()
			h.Config.Cluster.Join = nil
		}
		f.Hosts[1].Config.Cluster.Join = f.Hosts[2].Config.Cluster.Join
		for _, h := range f.Hosts[:2] {
			h.Boot()
		}
		f.Within(40*time.Second, "there is one fleet", f.AllReady)
	})
}

func TestWritesOnAnIsolatedDoorGetAWarning(t *testing.T) {
	for name, drop := range map[string]func(p clustertest.Traffic) bool{
		"both ports": func(clustertest.Traffic) bool { return true },
		"9746":       func(p clustertest.Traffic) bool { return p.Port == 9746 },
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
				admin := f.Caller(pki.User{Name: "admin", Role: pki.Admin})
				warns := func(h *agenttest.FleetHost, method string) bool {
					h.Apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\n")
					res := admin.Opens(h, method, "/api/v1/namespaces/default/configmaps/c")
					defer res.Body.Close()
					if res.StatusCode != http.StatusOK {
						t.Fatalf("%s: %s", method, res.Status)
					}
					return strings.Contains(res.Header.Get("Warning"), "cannot reach any other host")
				}
				one, two := f.Hosts[0], f.Hosts[1]
				f.Net.Drop(func(p clustertest.Traffic) bool {
					return drop(p) && (p.From == "host-01" || p.To == "host-01") && p.From != "laptop" && p.To != "laptop"
				})
				time.Sleep(time.Minute)
				if !warns(one, http.MethodDelete) || warns(one, http.MethodGet) || warns(two, http.MethodDelete) {
					t.Error("only writes on the isolated door are to get the warning")
				}
				f.Net.Heal()
				time.Sleep(time.Minute)
				if warns(one, http.MethodDelete) {
					t.Error("the warning stays after the repair")
				}
			})
		})
	}
}

func TestLastingOverloadIsReported(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithFleet(t, 10, func(t *testing.T, f *agenttest.Fleet) {
		await := func(want bool) {
			t.Helper()
			for began := time.Now(); strings.Contains(f.Hosts[0].HostProblems(), agent.OverloadMessage) != want; time.Sleep(10 * time.Second) {
				if time.Since(began) > 20*time.Minute {
					t.Fatalf("overload is reported: %t, want %t:%s", !want, want, f.Hosts[0].HostProblems())
				}
			}
		}
		f.Net.SetFaults(clustertest.Faults{Delay: 3 * time.Second, Jitter: 3 * time.Second})
		await(true)
		f.Net.SetFaults(clustertest.Faults{})
		await(false)
	})
}
