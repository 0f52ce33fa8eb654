package cluster

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/longtest"
)

// fleetSizes are the fleets of TestWholeFleets: PICKET_HOSTS=50,200,500.
func fleetSizes(t *testing.T) []int {
	list, ok := os.LookupEnv("PICKET_HOSTS")
	if !ok {
		return []int{40}
	}
	var sizes []int
	for s := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(s)
		if err != nil {
			t.Fatal(err)
		}
		sizes = append(sizes, n)
	}
	return sizes
}

// processorTime is what this process has used: the machine may be busy.
func processorTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// stopAll ends all agents at the same time, so that none looks for the others.
func (f *agents) stopAll() {
	var stopping sync.WaitGroup
	for _, a := range f.list {
		stopping.Go(a.stop)
	}
	stopping.Wait()
}

// step runs one thing that a fleet goes through, and prints how long it took in virtual time, and what it cost.
func (f *agents) step(what string, limit time.Duration, done func() bool) {
	f.t.Helper()
	hosts, packets, streams, processor := float64(len(f.list)), f.packets(), f.streams.Load(), processorTime()
	begun := time.Now()
	for !done() {
		if time.Since(begun) > limit {
			f.t.Fatalf("not within %s: %s", limit, what)
		}
		time.Sleep(100 * time.Millisecond)
	}
	took := time.Since(begun)
	f.t.Logf("%4.0f hosts | %-40s | %8s | a host: %7.1f kB in packets, %7.1f kB in streams | %6.1f s of processor", hosts, what, took.Round(10*time.Millisecond),
		float64(f.packets()-packets)/hosts/1000, float64(f.streams.Load()-streams)/hosts/1000, (processorTime() - processor).Seconds())
}

// TestWholeFleets takes whole fleets through what happens to them, in virtual time.
func TestWholeFleets(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for _, n := range fleetSizes(t) {
		t.Run(fmt.Sprint(n, " hosts"), func(t *testing.T) {
			withAgents(t, uint64(n), lossless, func(t *testing.T, f *agents) {
				list := f.addMany(n)
				defer f.stopAll()
				all := func() bool {
					return f.everyone(func(a *agent) bool {
						return a.m.members.aliveCount() == n && a.roster.Digest() == list[0].roster.Digest()
					})
				}
				f.step("all start at once: they meet", 30*time.Second, all)
				for i, a := range list {
					a.mustPut("Host//"+a.name, "section")
					for set := range 5 {
						a.say(fmt.Sprintf("default/d-%d", set), fmt.Sprint("running", i))
					}
				}
				f.step("all report their pods: all know", 5*time.Minute, func() bool { return alike(list) })
				time.Sleep(time.Minute)
				begun := time.Now()
				f.step("idle for three minutes", 5*time.Minute, func() bool { return time.Since(begun) >= 3*time.Minute })
				list[n/2].mustPut("DaemonSet/default/d-1", "v2")
				f.step("an apply is everywhere", time.Minute, func() bool {
					return f.everyone(func(a *agent) bool { return a.has("DaemonSet/default/d-1", "v2") })
				})
				lost := list[n-n/10:]
				for _, a := range lost {
					a.stop()
				}
				f.step("a tenth is lost: all others know", time.Minute, func() bool {
					return f.everyone(func(a *agent) bool { return a.m.members.aliveCount() == n-len(lost) })
				})
				begun = time.Now()
				f.step("a minute without them", 2*time.Minute, func() bool { return time.Since(begun) >= time.Minute })
				for _, a := range lost {
					a.start(list[0])
				}
				f.step("they return: all meet and are equal", 5*time.Minute, func() bool { return all() && alike(list) })
			})
		})
	}
}

// BenchmarkSnapshot lists the members of a fleet of 5,000 hosts.
func BenchmarkSnapshot(b *testing.B) {
	m := &Membership{roster: &Roster{}, members: memberTable{hosts: map[string]*member{}}}
	for i := range 5000 {
		node := fmt.Sprintf("host-%05d", i)
		m.roster.sorted = append(m.roster.sorted, &rosterHost{standing: Standing{Node: node, Entry: 1}})
		m.members.hosts[node] = &member{alive: true}
	}
	b.ReportAllocs()
	for b.Loop() {
		if n := len(m.Snapshot().Members); n != 5000 {
			b.Fatal(n)
		}
	}
}
