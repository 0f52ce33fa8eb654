package agent

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// skip lets time pass with all agents stopped, because years of gossip would take days. Then it starts hosts, and lets them meet.
func (f *quickFleet) skip(d time.Duration, start ...*fleetHost) {
	for _, h := range f.hosts {
		h.kill()
	}
	time.Sleep(d)
	for _, h := range start {
		h.boot()
	}
	time.Sleep(15 * time.Second)
}

// followAdvice does what picket status prints about certificates on each host, and returns the commands.
func (f *quickFleet) followAdvice() (done []string) {
	for _, h := range f.up() {
		name := h.cfg.Node.Name
		for _, p := range h.statusProblems() {
			command := regexp.MustCompile(`^picket (pki \w+|token create)`).FindString(p.Command)
			if p.Reason != string(condition.CertificateProblem.Type) || !slices.Contains(p.Hosts, name) {
				continue
			}
			switch done = append(done, name+": "+command); command {
			case "picket pki door":
				h.enter(join.MembershipRequest{Token: f.doorKit(name).Kit()})
			case "picket token create":
				h.enter(join.MembershipRequest{Token: f.token(name).String()})
			case "picket pki renewer":
				if r, _ := pki.ReadRenewer(f.dir); time.Until(r.Expiry()) < 30*oneDay {
					f.t.Errorf("the first warning comes %s before the end of the renewal CA", time.Until(r.Expiry()))
				}
				f.extendRenewer()
				(&managedFleet{testFleet: f.testFleet, dir: f.dir}).deliver(false)
			default:
				f.t.Fatalf("no fix is printed:\n%s", h.statusText())
			}
			time.Sleep(15 * time.Second)
		}
	}
	return done
}

// live lets hosts run for some days, and returns what a person had to do. The agents are awake when a renewal is due,
// and at least every eight weeks.
func (f *quickFleet) live(days int, hosts ...*fleetHost) (done []string) {
	for end := time.Now().AddDate(0, 0, days); time.Now().Before(end); {
		pause := min(time.Until(end), 56*oneDay)
		for _, h := range hosts {
			if due := time.Until(pki.RenewalDue(h.leaf())); due > 0 {
				pause = min(pause, due)
			}
		}
		f.skip(pause, hosts...)
		done = append(done, f.followAdvice()...)
		if f.expectReplication(f.door); len(hosts) == len(f.hosts) {
			f.expectHealth()
		}
	}
	return done
}

// wrongClock starts a host with a wrong clock for some time, and then corrects the clock while the agent runs.
func (h *fleetHost) wrongClock(offset, lasts time.Duration) {
	h.restartAfter(func() error { h.clockOffset.Store(int64(offset)); return nil })
	h.after(lasts)
	h.clockOffset.Store(0)
	h.after(15 * time.Second)
	if leaf := h.leaf(); time.Now().Before(leaf.NotBefore) || time.Now().After(leaf.NotAfter) {
		h.t.Errorf("after an offset of %s, %s uses a certificate from %s", offset, h.cfg.Node.Name, leaf.NotBefore)
	}
	if offset > 0 { // virtual time has no monotonic clock, which keeps the loop's timers going on a real host
		h.restartAfter(func() error { return nil })
	}
	h.after(time.Minute)
}

func TestElevenYears(t *testing.T) {
	longtest.SkipUnlessSoak(t)
	withQuickFleet(t, 2, func(t *testing.T, f *quickFleet) {
		began, all := time.Now(), f.hosts
		expect := func(when string, done []string, want ...string) {
			t.Helper()
			if !slices.Equal(done, want) {
				t.Fatalf("%s, a person had to run %q; want %q", when, done, want)
			}
		}
		expect("in the first two years", f.live(2*365, all...))
		for _, offset := range []time.Duration{2 * time.Hour, -2 * time.Hour, 200 * oneDay, 30 * 365 * oneDay, -30 * 365 * oneDay} {
			for _, h := range all[:2] {
				h.wrongClock(offset, 20*time.Second)
				f.expectHealth()
				f.expectReplication(f.door)
			}
		}
		expect("with a host off for 4 days", append(f.live(4, all[:2]...), f.live(1, all...)...))
		expect("with a host off for 14 months", append(f.live(14*30, all[:2]...), f.live(1, all...)...), "host-03: picket token create")
		expect("until the sixth year", f.live(3*365, all...), "host-01: picket pki renewer")
		f.skip(2 * 365 * oneDay)
		expect("after two years without power", f.live(1, all...), "host-01: picket pki door", "host-02: picket token create", "host-03: picket token create")
		expect("until the twelfth year", f.live(11*366-int(time.Since(began)/oneDay), all...), "host-01: picket pki renewer")
	})
}

func TestRenewedCertificatesSurvive(t *testing.T) {
	longtest.SkipIfShort(t)
	withQuickFleet(t, 1, func(t *testing.T, f *quickFleet) {
		f.skip(320*oneDay, f.hosts...)
		f.skip(100*oneDay, f.hosts...)
		valid, path := f.door.leaf(), f.door.cfg.data().renewedCert()
		before := readText(t, path)
		f.door.wrongClock(time.Until(valid.NotAfter)-oneDay, 15*time.Second)
		if readText(t, path) == before || !f.door.leaf().Equal(valid) {
			t.Fatalf("want a renewal by the wrong clock, and then the valid certificate; the door has one from %s", f.door.leaf().NotBefore)
		}
		f.expectHealth()

		plain := f.hosts[1]
		plain.restartAfter(func() error { return os.RemoveAll(plain.cfg.DataDir) })
		f.expectHealth()
		f.expectReplication(f.door)
	})
}

func TestAStandaloneHostStartsWithAWrongClock(t *testing.T) {
	for name, offset := range map[string]time.Duration{"1970": -30 * 365 * oneDay, "a month ahead": 30 * oneDay, "30 years ahead": 30 * 365 * oneDay} {
		t.Run(name, func(t *testing.T) {
			simtest.RunHosts(t, func(t *testing.T) {
				h := newTestHost(t)
				h.clockOffset.Store(int64(offset))
				h.boot()
				h.apply(webOf("busybox", ""))
				first := h.running()[0].ID
				h.clockOffset.Store(0)
				for range 2 {
					h.after(2 * time.Minute)
					if leaf := h.trust.identity().Certificate.Leaf; time.Now().Before(leaf.NotBefore) || time.Now().After(leaf.NotAfter) || h.statusText() != "" {
						t.Errorf("the certificate is valid from %s; status: %s", leaf.NotBefore, h.statusText())
					}
					h.stop()
					h.boot()
				}
				if h.running()[0].ID != first || strings.Contains(h.log.String(), "level=ERROR") {
					t.Error("the container was restarted, or an operation has failed")
				}
				h.apply(webOf("busybox:2", ""))
				if h.after(time.Minute); h.onlyPod().Spec.Containers[0].Image != "busybox:2" {
					t.Error("an update does not finish")
				}
				h.stop()
			})
		})
	}
}

func TestAJobReachesAHostWhoseClockIsAhead(t *testing.T) {
	withQuickFleet(t, 2, func(t *testing.T, f *quickFleet) {
		ahead, jobs := f.hosts[2], &jobFleet{f.testFleet, map[string]int{}}
		ahead.restartAfter(func() error { // as if it had joined with that clock
			ahead.clockOffset.Store(int64(2 * time.Hour))
			return os.Remove(ahead.cfg.data().statePath())
		})
		f.door.awaitStatus(`^ClockSkewed \[host-03\]: this host's clock is 120m ahead of the other hosts => timedatectl.*\n$`)
		if offset := ahead.loop.Fleet.MetricsSnapshot().ClockOffset; offset.Round(time.Minute) != 2*time.Hour {
			t.Errorf("the metric is %s", offset)
		}
		time.Sleep(5 * time.Second)
		f.door.apply(taskOf("", "activeDeadlineSeconds: 600, backoffLimit: 0, parallelism: 3", ""))
		for _, h := range f.hosts {
			jobs.exitTask(h, 0)
		}
		ahead.clockOffset.Store(0)
		f.within(time.Minute, "the host notices its correct clock", func() bool { return ahead.loop.Fleet.ClockOffset() == 0 })
		ahead.restartAfter(func() error { return nil }) // see wrongClock
		f.expectHealth()
	})
}
