package trust

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// skip lets time pass with all agents stopped, because years of gossip would take days. Then it starts hosts, and lets them meet.
func skip(f *agenttest.QuickFleet, d time.Duration, start ...*agenttest.FleetHost) {
	for _, h := range f.Hosts {
		h.Kill()
	}
	time.Sleep(d)
	for _, h := range start {
		h.Boot()
	}
	time.Sleep(15 * time.Second)
}

// followAdvice does what picket status prints about certificates on each host, and returns the commands.
func followAdvice(f *agenttest.QuickFleet) (done []string) {
	for _, h := range f.Up() {
		name := h.Config.Node.Name
		for _, p := range h.StatusProblems() {
			command := regexp.MustCompile(`^picket (pki \w+|token create)`).FindString(p.Command)
			if p.Reason != string(condition.CertificateProblem.Type) || !slices.Contains(p.Hosts, name) {
				continue
			}
			switch done = append(done, name+": "+command); command {
			case "picket pki door":
				h.Enter(join.MembershipRequest{Token: f.DoorKit(name).Kit()})
			case "picket token create":
				h.Enter(join.MembershipRequest{Token: f.Token(name).String()})
			case "picket pki renewer":
				if r, _ := pki.ReadRenewer(f.Dir); time.Until(r.Expiry()) < 30*agenttest.OneDay {
					f.T.Errorf("the first warning comes %s before the end of the renewal CA", time.Until(r.Expiry()))
				}
				f.ExtendRenewer()
				(&managedFleet{Fleet: f.Fleet, dir: f.Dir}).deliver(false)
			default:
				f.T.Fatalf("no fix is printed:\n%s", h.StatusText())
			}
			time.Sleep(15 * time.Second)
		}
	}
	return done
}

// live lets hosts run for some days, and returns what a person had to do. The agents are awake when a renewal is due,
// and at least every eight weeks.
func live(f *agenttest.QuickFleet, days int, hosts ...*agenttest.FleetHost) (done []string) {
	for end := time.Now().AddDate(0, 0, days); time.Now().Before(end); {
		pause := min(time.Until(end), 56*agenttest.OneDay)
		for _, h := range hosts {
			if due := time.Until(pki.RenewalDue(h.Leaf())); due > 0 {
				pause = min(pause, due)
			}
		}
		skip(f, pause, hosts...)
		done = append(done, followAdvice(f)...)
		if f.ExpectReplication(f.Door); len(hosts) == len(f.Hosts) {
			f.ExpectHealth()
		}
	}
	return done
}

// wrongClock starts a host with a wrong clock for some time, and then corrects the clock while the agent runs.
func wrongClock(h *agenttest.FleetHost, offset, lasts time.Duration) {
	h.RestartAfter(func() error { h.ClockOffset.Store(int64(offset)); return nil })
	h.After(lasts)
	h.ClockOffset.Store(0)
	h.After(15 * time.Second)
	if leaf := h.Leaf(); time.Now().Before(leaf.NotBefore) || time.Now().After(leaf.NotAfter) {
		h.T.Errorf("after an offset of %s, %s uses a certificate from %s", offset, h.Config.Node.Name, leaf.NotBefore)
	}
	if offset > 0 { // virtual time has no monotonic clock, which keeps the loop's timers going on a real host
		h.RestartAfter(func() error { return nil })
	}
	h.After(time.Minute)
}

func TestElevenYears(t *testing.T) {
	longtest.SkipUnlessSoak(t)
	agenttest.WithQuickFleet(t, 2, func(t *testing.T, f *agenttest.QuickFleet) {
		began, all := time.Now(), f.Hosts
		expect := func(when string, done []string, want ...string) {
			t.Helper()
			if !slices.Equal(done, want) {
				t.Fatalf("%s, a person had to run %q; want %q", when, done, want)
			}
		}
		expect("in the first two years", live(f, 2*365, all...))
		for _, offset := range []time.Duration{2 * time.Hour, -2 * time.Hour, 200 * agenttest.OneDay, 30 * 365 * agenttest.OneDay, -30 * 365 * agenttest.OneDay} {
			for _, h := range all[:2] {
				wrongClock(h, offset, 20*time.Second)
				f.ExpectHealth()
				f.ExpectReplication(f.Door)
			}
		}
		expect("with a host off for 4 days", append(live(f, 4, all[:2]...), live(f, 1, all...)...))
		expect("with a host off for 14 months", append(live(f, 14*30, all[:2]...), live(f, 1, all...)...), "host-03: picket token create")
		expect("until the sixth year", live(f, 3*365, all...), "host-01: picket pki renewer")
		skip(f, 2*365*agenttest.OneDay)
		expect("after two years without power", live(f, 1, all...), "host-01: picket pki door", "host-02: picket token create", "host-03: picket token create")
		expect("until the twelfth year", live(f, 11*366-int(time.Since(began)/agenttest.OneDay), all...), "host-01: picket pki renewer")
	})
}

func TestRenewedCertificatesSurvive(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithQuickFleet(t, 1, func(t *testing.T, f *agenttest.QuickFleet) {
		skip(f, 320*agenttest.OneDay, f.Hosts...)
		skip(f, 100*agenttest.OneDay, f.Hosts...)
		valid, path := f.Door.Leaf(), agent.DataDir(f.Door.Config.DataDir).RenewedCert()
		before := agenttest.ReadText(t, path)
		wrongClock(f.Door, time.Until(valid.NotAfter)-agenttest.OneDay, 15*time.Second)
		if agenttest.ReadText(t, path) == before || !f.Door.Leaf().Equal(valid) {
			t.Fatalf("want a renewal by the wrong clock, and then the valid certificate; the door has one from %s", f.Door.Leaf().NotBefore)
		}
		f.ExpectHealth()

		plain := f.Hosts[1]
		plain.RestartAfter(func() error { return os.RemoveAll(plain.Config.DataDir) })
		f.ExpectHealth()
		f.ExpectReplication(f.Door)
	})
}

func TestAStandaloneHostStartsWithAWrongClock(t *testing.T) {
	for name, offset := range map[string]time.Duration{"1970": -30 * 365 * agenttest.OneDay, "a month ahead": 30 * agenttest.OneDay, "30 years ahead": 30 * 365 * agenttest.OneDay} {
		t.Run(name, func(t *testing.T) {
			simtest.RunHosts(t, func(t *testing.T) {
				h := agenttest.NewHost(t)
				h.ClockOffset.Store(int64(offset))
				h.Boot()
				h.Apply(agenttest.WebOf("busybox", ""))
				first := h.Running()[0].ID
				h.ClockOffset.Store(0)
				for range 2 {
					h.After(2 * time.Minute)
					if leaf := h.Trust.Identity().Certificate.Leaf; time.Now().Before(leaf.NotBefore) || time.Now().After(leaf.NotAfter) || h.StatusText() != "" {
						t.Errorf("the certificate is valid from %s; status: %s", leaf.NotBefore, h.StatusText())
					}
					h.Stop()
					h.Boot()
				}
				if h.Running()[0].ID != first || strings.Contains(h.Log.String(), "level=ERROR") {
					t.Error("the container was restarted, or an operation has failed")
				}
				h.Apply(agenttest.WebOf("busybox:2", ""))
				if h.After(time.Minute); h.OnlyPod().Spec.Containers[0].Image != "busybox:2" {
					t.Error("an update does not finish")
				}
				h.Stop()
			})
		})
	}
}

func TestAJobReachesAHostWhoseClockIsAhead(t *testing.T) {
	agenttest.WithQuickFleet(t, 2, func(t *testing.T, f *agenttest.QuickFleet) {
		ahead, jobs := f.Hosts[2], agenttest.NewJobFleet(f.Fleet)
		ahead.RestartAfter(func() error { // as if it had joined with that clock
			ahead.ClockOffset.Store(int64(2 * time.Hour))
			return os.Remove(agent.DataDir(ahead.Config.DataDir).StatePath())
		})
		f.Door.AwaitStatus(`^ClockSkewed \[host-03\]: this host's clock is 120m ahead of the other hosts => timedatectl.*\n$`)
		if offset := ahead.Loop.Fleet.MetricsSnapshot().ClockOffset; offset.Round(time.Minute) != 2*time.Hour {
			t.Errorf("the metric is %s", offset)
		}
		time.Sleep(5 * time.Second)
		f.Door.Apply(agenttest.TaskOf("", "activeDeadlineSeconds: 600, backoffLimit: 0, parallelism: 3", ""))
		for _, h := range f.Hosts {
			jobs.ExitTask(h, 0)
		}
		ahead.ClockOffset.Store(0)
		f.Within(time.Minute, "the host notices its correct clock", func() bool { return ahead.Loop.Fleet.ClockOffset() == 0 })
		ahead.RestartAfter(func() error { return nil }) // see wrongClock
		f.ExpectHealth()
	})
}
