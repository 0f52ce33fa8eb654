package cluster

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"
)

// starveAgents makes two threads of each simulated host wait for a processor, until the result is changed.
func starveAgents(t *testing.T) *atomic.Int32 {
	threads, before := &atomic.Int32{}, waitingThreads
	threads.Store(2)
	waitingThreads = func() float64 { return float64(threads.Load()) }
	t.Cleanup(func() { waitingThreads = before })
	return threads
}

func TestStarvationDoesNotSlowASmallFleet(t *testing.T) {
	starveAgents(t)
	withAgents(t, 93, lossless, func(_ *testing.T, f *agents) {
		list := f.addMany(3)
		f.within(10*time.Second, "they meet", f.met)
		list[2].stop()
		f.within(10*time.Second, "the failure is found", func() bool { return !list[0].m.members.isAlive(list[2].name) })
	})
}

// With the race detector, this also shows that memberlist's settings are changed only where memberlist cannot read them.
func TestAStarvedFleetSendsLessAndStillWorks(t *testing.T) {
	threads := starveAgents(t)
	withAgents(t, 94, lossless, func(t *testing.T, f *agents) {
		list := f.addMany(1)
		for i := range 15 {
			list = append(list, f.add(fmt.Sprint("plain-", i), false, list[0]))
		}
		f.within(settles, "they meet", f.met)
		list[0].mustPut("DaemonSet/default/web", "v1")
		f.within(settles, "all are alike", func() bool { return alike(f.list) })
		if door := &list[0].m.contact; door.maxSilence() != door.limit {
			t.Errorf("a starved door notices a gap only after %v", door.maxSilence())
		}
		list[5].stop()
		f.within(2*time.Minute, "the failure is found", func() bool { return !list[0].m.members.isAlive(list[5].name) })

		idleBytes := func() float64 {
			time.Sleep(time.Minute)
			before := f.packets()
			time.Sleep(30 * time.Second)
			return float64(f.packets() - before)
		}
		starved := idleBytes()
		threads.Store(0)
		if usual := idleBytes(); starved > usual/3 {
			t.Errorf("starved hosts send %.0f bytes in packets, and others %.0f", starved, usual)
		}
		if saved := list[9].m.throttle.saved.Load(); saved != 0 {
			t.Errorf("after the starvation, a round of gossip still omits %d packets", saved)
		}
		list[6].stop()
		f.within(15*time.Second, "a later failure is found soon", func() bool { return !list[0].m.members.isAlive(list[6].name) })
	})
}
