package agent

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// hostProblems returns what picket status prints about hosts when it asks this one.
func (h *fleetHost) hostProblems() string {
	var list []corev1.Node
	for _, n := range core.ListCached[*corev1.Node](h.loop.Env, nodes.Resource) {
		list = append(list, *n)
	}
	status := report.Build(report.Input{Nodes: list})
	h.checkFindings(list, status)
	var text strings.Builder
	for _, p := range status.Problems {
		fmt.Fprintf(&text, "\n%s %s: %s", strings.Join(p.Hosts, ","), p.Reason, p.Message)
	}
	return text.String()
}

// checkFindings checks that the findings alone give the report, and so do the messages alone, which clients of earlier releases parse.
func (h *fleetHost) checkFindings(list []corev1.Node, want *report.Status) {
	sent := fleetlevel.Level8.EnabledAt(h.loop.Fleet.Level())
	var onlyFindings, onlyMessages []corev1.Node
	for _, n := range list {
		reworded, plain := n.DeepCopy(), n.DeepCopy()
		for i, c := range n.Status.Conditions {
			if sent && (c.Type == condition.PeerUnreachable.Type || c.Type == condition.PeerCannotJoin.Type) {
				reworded.Status.Conditions[i].Message = "reworded"
			}
		}
		delete(plain.Annotations, finding.Annotation)
		onlyFindings, onlyMessages = append(onlyFindings, *reworded), append(onlyMessages, *plain)
	}
	for source, list := range map[string][]corev1.Node{"findings": onlyFindings, "messages": onlyMessages} {
		if got := report.Build(report.Input{Nodes: list}); !reflect.DeepEqual(got.Problems, want.Problems) {
			h.t.Fatalf("the %s alone give %+v, want %+v", source, got.Problems, want.Problems)
		}
	}
}

// reportsAfterAMinute checks that each host reports all of its texts a minute from now, and still does later. A host without texts
// must report nothing.
func (f *testFleet) reportsAfterAMinute(want map[*fleetHost][]string) {
	f.t.Helper()
	time.Sleep(time.Minute)
	for range 12 {
		for h, texts := range want {
			got := h.hostProblems()
			for _, text := range texts {
				if !strings.Contains(got, text) {
					f.t.Fatalf("%s does not report %q, but:\n%s", h.cfg.Node.Name, text, got)
				}
			}
			if len(texts) == 0 && got != "" {
				f.t.Fatalf("%s reports:\n%s", h.cfg.Node.Name, got)
			}
		}
		time.Sleep(5 * time.Second)
	}
}

func (f *testFleet) healthyAfterAMinute() {
	f.t.Helper()
	want := map[*fleetHost][]string{}
	for _, h := range f.up() {
		want[h] = nil
	}
	f.reportsAfterAMinute(want)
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
			withPlainHosts(t, false, func(t *testing.T, f *testFleet) {
				time.Sleep(3 * time.Minute)
				f.net.Drop(c.drop)
				want := []string{"\n" + bad + " ", c.want}
				f.reportsAfterAMinute(map[*fleetHost][]string{f.hosts[0]: want, f.hosts[1]: want, f.named(bad): want})
				f.net.Heal()
				f.healthyAfterAMinute()
			})
		})
	}
}

// hostProblems compares the findings with the messages.
func TestHostsSendFindingsFromLevel8(t *testing.T) {
	longtest.SkipIfShort(t)
	withPlainHosts(t, false, func(t *testing.T, f *testFleet) {
		door := f.hosts[0]
		expect := func(text string, findings bool) {
			t.Helper()
			f.within(2*time.Minute, "the door reports "+text, func() bool { return strings.Contains(door.hostProblems(), text) })
			annotated := func(n *corev1.Node) bool { return n.Annotations[finding.Annotation] != "" }
			if got := slices.ContainsFunc(core.ListCached[*corev1.Node](door.loop.Env, nodes.Resource), annotated); got != findings {
				t.Fatalf("%s: Nodes have findings: %t, want %t", text, got, findings)
			}
			f.net.Heal()
			f.within(2*time.Minute, "the problem is over", func() bool { return door.hostProblems() == "" })
		}
		blockUDP := func(p clustertest.Traffic) bool { return !p.Stream && p.To == "host-04" }
		f.net.Drop(blockUDP)
		expect("open UDP port", false)

		f.raise()
		f.net.Drop(blockUDP)
		expect("open UDP port", true)
		f.net.Drop(func(p clustertest.Traffic) bool { return p.Size > 1400 && p.To == "host-04" })
		expect("requests time out", true)

		h := f.prepare("new", false)
		f.hosts = append(f.hosts, h)
		f.net.Drop(func(p clustertest.Traffic) bool { return p.Port == 9745 && (p.From == "new" || p.To == "new") })
		h.boot()
		expect("new cannot join", true)
	})
}

// writeGossipKey gives a host that is down a gossip key.
func (h *fleetHost) writeGossipKey(key string) {
	h.t.Helper()
	h.cfg.Cluster.GossipKeys = filepath.Join(h.t.TempDir(), "gossip.keys")
	if err := os.WriteFile(h.cfg.Cluster.GossipKeys, []byte(strings.Repeat(key, 43)+"=\n"), 0o600); err != nil {
		h.t.Fatal(err)
	}
}

func TestAHostThatNeverJoinedIsReported(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, c := range map[string]struct {
		fault     func(h *fleetHost)
		own, door string // the door cannot know of a host that it cannot authenticate
	}{
		"9745 blocked": {
			func(h *fleetHost) {
				h.f.net.Drop(func(p clustertest.Traffic) bool { return p.Port == 9745 && (p.From == "new" || p.To == "new") })
			},
			"new NotJoined: cannot reach 10.0.0.1:9745: timeout; open ports 9745 and 9746", "new PeerCannotJoin: reported by host-01: new cannot join the fleet: cannot reach 10.0.0.1:9745",
		},
		"wrong address": {func(h *fleetHost) { h.cfg.Cluster.Join = []string{"10.0.0.99:9745"} }, "cannot reach 10.0.0.99:9745: timeout", ""},
		"wrong port": {
			func(h *fleetHost) { h.cfg.Cluster.Join = []string{"10.0.0.1:9754"} },
			"cannot reach 10.0.0.1:9754: connection refused", "new cannot join the fleet",
		},
		"missing file": {
			func(h *fleetHost) { h.cfg.Cluster.Join = []string{"file:" + filepath.Join(h.dir, "seeds")} },
			"no such file or directory; correct cluster.join", "",
		},
		"wrong gossip key": {func(h *fleetHost) { h.writeGossipKey("Q") }, "10.0.0.1:9745 uses a different gossip key", "uses a different gossip key"},
		"other authority": {
			func(h *fleetHost) { h.certifyElsewhere() },
			"its certificate is rejected", "new PeerCannotJoin: reported by host-01: the host at 10.0.0.3:9745 sends gossip, but its certificate is rejected",
		},
		"other fleet name": {func(h *fleetHost) { h.cfg.Cluster.Name = "other" }, `not a gossip port of the fleet "other"; check cluster.name`, "new cannot join the fleet"},
		"stranger":         {func(h *fleetHost) { h.certifyElsewhere(); h.writeGossipKey("Q") }, "uses a different gossip key", ""},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, 0, func(t *testing.T, f *testFleet) {
				for _, name := range []string{"host-01", "host-02"} {
					h := f.prepare(name, true)
					h.writeGossipKey("A")
					f.hosts = append(f.hosts, h)
					h.boot()
				}
				h := f.prepare("new", false)
				h.writeGossipKey("A")
				good := h.cfg
				c.fault(h)
				f.hosts = append(f.hosts, h)
				h.boot()
				want := map[*fleetHost][]string{h: {c.own}, f.hosts[1]: nil}
				if c.door != "" {
					want[f.hosts[1]] = []string{c.door}
				}
				f.reportsAfterAMinute(want)
				if h.loop.Fleet.WriteWarning() == "" {
					t.Error("a write would get no warning")
				}
				h.kill()
				h.wipe()
				f.net.Heal()
				h.cfg = good
				h.certify(false)
				h.boot()
				f.healthyAfterAMinute()
			})
		})
	}
}

// certifyElsewhere gives the host a certificate of another authority.
func (h *fleetHost) certifyElsewhere() {
	h.t.Helper()
	own := h.f.authority
	var err error
	if h.f.authority, err = pki.NewAuthority("picket", time.Now()); err != nil {
		h.t.Fatal(err)
	}
	h.certify(false)
	h.f.authority = own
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
			withFleet(t, c.others, func(t *testing.T, f *testFleet) {
				h := f.prepare("new", true)
				h.cfg.Cluster.Join = c.join
				f.hosts = append(f.hosts, h)
				h.boot()
				f.healthyAfterAMinute()
				if warning := h.loop.Fleet.WriteWarning(); warning != "" {
					t.Error(warning)
				}
			})
		})
	}
}

// Nothing shows that the survivor has a fault.
func TestTheLossOfTheOnlyOtherHostIsOneProblem(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.hosts[0].kill()
		time.Sleep(time.Minute)
		if got := f.hosts[1].hostProblems(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "host-01 NodeStatusUnknown") {
			t.Errorf("it reports:%s", got)
		}
	})
}

func TestTheLastHostOfAFleetIsHealthy(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.hosts[0].leave() // the other's only seed
		f.healthyAfterAMinute()
		if warning := f.hosts[1].loop.Fleet.WriteWarning(); warning != "" {
			t.Error(warning)
		}
	})
}

// Constant writes, restarts, lost packets and round trips that are longer than a ping waits.
func TestABusyFleetOnABadNetworkReportsNoPaths(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		f.hosts[0].apply(loginOf)
		f.hosts[0].apply(webWithLogin("busybox", ""))
		f.net.SetFaults(clustertest.Faults{Loss: 0.1, Delay: 110 * time.Millisecond, Jitter: 20 * time.Millisecond})
		for i := range longtest.Size(200, 400) {
			f.hosts[0].apply(strings.Replace(loginOf, loginValue, fmt.Sprint("v", i), 1))
			if i%50 == 49 {
				h := f.hosts[1+i/50%3]
				h.kill()
				time.Sleep(time.Duration(i/50) * time.Second)
				h.boot()
			}
			time.Sleep(500 * time.Millisecond)
			for _, h := range f.hosts {
				if health := h.loop.Fleet.Replication.Health(); health != (cluster.Health{}) {
					t.Fatalf("%s reports %+v", h.cfg.Node.Name, health)
				}
			}
		}
	})
}

// The seeds find each other, and have never failed for the other hosts.
func TestSeedsThatReturnAtOnceWithoutStateRejoin(t *testing.T) {
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		time.Sleep(5 * time.Minute)
		f.net.Drop(func(p clustertest.Traffic) bool { return !p.Stream && p.Size > 120 }) // pings pass; gossip that would end it by luck does not
		for _, h := range f.hosts[:2] {
			h.kill()
			h.wipe()
			h.cfg.Cluster.Join = nil
		}
		f.hosts[1].cfg.Cluster.Join = f.hosts[2].cfg.Cluster.Join
		for _, h := range f.hosts[:2] {
			h.boot()
		}
		f.within(40*time.Second, "there is one fleet", f.allReady)
	})
}

func TestWritesOnAnIsolatedDoorGetAWarning(t *testing.T) {
	for name, drop := range map[string]func(p clustertest.Traffic) bool{
		"both ports": func(clustertest.Traffic) bool { return true },
		"9746":       func(p clustertest.Traffic) bool { return p.Port == 9746 },
	} {
		t.Run(name, func(t *testing.T) {
			withGuardedFleet(t, 3, func(t *testing.T, f *testFleet) {
				admin := f.caller(pki.User{Name: "admin", Role: pki.Admin})
				warns := func(h *fleetHost, method string) bool {
					h.apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\n")
					res := admin.opens(h, method, "/api/v1/namespaces/default/configmaps/c")
					defer res.Body.Close()
					if res.StatusCode != http.StatusOK {
						t.Fatalf("%s: %s", method, res.Status)
					}
					return strings.Contains(res.Header.Get("Warning"), "cannot reach any other host")
				}
				one, two := f.hosts[0], f.hosts[1]
				f.net.Drop(func(p clustertest.Traffic) bool {
					return drop(p) && (p.From == "host-01" || p.To == "host-01") && p.From != "laptop" && p.To != "laptop"
				})
				time.Sleep(time.Minute)
				if !warns(one, http.MethodDelete) || warns(one, http.MethodGet) || warns(two, http.MethodDelete) {
					t.Error("only writes on the isolated door are to get the warning")
				}
				f.net.Heal()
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
	withFleet(t, 10, func(t *testing.T, f *testFleet) {
		await := func(want bool) {
			t.Helper()
			for began := time.Now(); strings.Contains(f.hosts[0].hostProblems(), overloadMessage) != want; time.Sleep(10 * time.Second) {
				if time.Since(began) > 20*time.Minute {
					t.Fatalf("overload is reported: %t, want %t:%s", !want, want, f.hosts[0].hostProblems())
				}
			}
		}
		f.net.SetFaults(clustertest.Faults{Delay: 3 * time.Second, Jitter: 3 * time.Second})
		await(true)
		f.net.SetFaults(clustertest.Faults{})
		await(false)
	})
}
