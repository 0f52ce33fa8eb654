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

func TestAStarvedFleetOfTenHostsMeetsAtOnce(t *testing.T) {
	starveAgents(t)
	withAgents(t, 95, lossless, func(_ *testing.T, f *agents) {
		seed := f.add("seed", true)
		for i := range 9 {
			f.add(fmt.Sprint("plain-", i), false, seed)
		}
		seed.mustPut("DaemonSet/default/web", "v1")
		f.within(3*time.Second, "they meet, and all are alike", func() bool { return f.met() && alike(f.list) })
	})
}

// With the race detector, this also shows that memberlist's settings are changed only where memberlist cannot read them.
func TestAStarvedFleetSendsLessAndStillWorks(t *testing.T) {
	threads := starveAgents(t)
	withAgents(t, 94, lossless, func(t *testing.T, f *agents) {
		list := f.addMany(1)
		for i := range 19 {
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
		exchanges := list[9].m.Stats().JoinsAnswered
		threads.Store(0)
		if usual := idleBytes(); starved > usual/3 {
			t.Errorf("starved hosts send %.0f bytes in packets, and others %.0f", starved, usual)
		}
		if more := list[9].m.Stats().JoinsAnswered - exchanges; more > 0 {
			t.Errorf("the end of the starvation has cost a host %d exchanges of the fleet's state", more)
		}
		before := list[9].m.meter.snapshot().PacketsSent.Count
		if err := list[9].m.queues.Add(&list[9].m.queues.Roster, "news", kindNotices, nil); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if sent := list[9].m.meter.snapshot().PacketsSent.Count - before; sent < 7 {
			t.Errorf("after the starvation, a host gossips news to %d hosts in a second", sent)
		}
		list[6].stop()
		f.within(15*time.Second, "a later failure is found soon", func() bool { return !list[0].m.members.isAlive(list[6].name) })
	})
}

// Starvation lasts for a minute after the processors have become free, and exchanges show that they are.
func TestAStarvedFleetReplicatesSoonIfItsExchangesAreQuick(t *testing.T) {
	starveAgents(t)
	withAgents(t, 96, lossless, func(_ *testing.T, f *agents) {
		seed := f.add("seed", true)
		for i := range 39 {
			f.add(fmt.Sprint("plain-", i), false, seed)
		}
		seed.mustPut("DaemonSet/default/web", "v1")
		f.within(11*time.Second, "they meet, and all are alike", func() bool { return f.met() && alike(f.list) })
	})
}
