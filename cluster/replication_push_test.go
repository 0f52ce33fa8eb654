package cluster

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/cluster/internal/wire"
)

// In a large fleet something changes all the time: a host gathers that for its neighbours.
func TestChangesAreGatheredInALargeFleet(t *testing.T) {
	const changes = 100 // in as many milliseconds
	pushes := map[int]uint64{}
	for _, hosts := range []int{2, 1000} {
		withAgents(t, 1, lossless, func(t *testing.T, f *agents) {
			list := f.addMany(2)
			f.within(settles, "they meet", f.met)
			time.Sleep(time.Minute)
			r := list[0].r
			r.scheduler.mu.Lock()
			r.scheduler.pace = paceOf(hosts - 1)
			r.scheduler.mu.Unlock()
			before := r.Stats().Pushes
			for i := range changes {
				list[0].say("default/web", fmt.Sprint(i))
				time.Sleep(time.Millisecond)
			}
			f.within(settles, "all are alike", func() bool { return alike(f.list) })
			pushes[hosts] = r.Stats().Pushes - before
		})
	}
	if few, many := pushes[1000], pushes[2]; few > 10 || many < 3*few {
		t.Errorf("%d messages for %d changes among 1,000 hosts, %d among two", few, changes, many)
	}
}

// What a neighbour has sent itself is not sent back, unless there is a newer version here.
func TestNeighboursStatusesAreNotSentBack(t *testing.T) {
	withAgents(t, 1, lossless, func(t *testing.T, f *agents) {
		list := f.addMany(2)
		f.within(settles, "they meet", f.met)
		list[0].say("default/web", "one")
		f.within(settles, "all are alike", func() bool { return alike(f.list) })
		first, _ := list[1].statuses.Get("host-00", "default/web")
		r, e := list[1].r, element{setStatuses, first.id().key()}
		sentBack := func() bool {
			r.pusher.mu.Lock()
			r.pusher.outboxes["host-00"] = &outbox{pending: map[element]bool{e: true}, draining: true}
			r.pusher.mu.Unlock()
			push := wire.AppendBytes(nil, wire.AppendRecord(nil, wire.Record{Set: setStatuses, Key: e.key, Data: first.encode()}))
			if _, err := r.receivePush("host-00", push); err != nil {
				t.Fatal(err)
			}
			r.pusher.mu.Lock()
			defer r.pusher.mu.Unlock()
			defer delete(r.pusher.outboxes, "host-00")
			return r.pusher.outboxes["host-00"].pending[e]
		}
		if sentBack() {
			t.Error("it is sent back")
		}
		list[0].say("default/web", "two")
		f.within(settles, "all are alike", func() bool { return alike(f.list) })
		if !sentBack() {
			t.Error("a newer status than the one that came is not sent")
		}
	})
}

// A comparison that finds nothing to send must not leave an outbox, because only a push removes it.
func TestNothingToPushLeavesNoOutbox(t *testing.T) {
	withAgents(t, 1, lossless, func(t *testing.T, f *agents) {
		p := f.addMany(1)[0].r.pusher
		if p.enqueue("gone", setStatuses, nil, false); p.endPauses() {
			t.Error("an empty outbox is kept")
		}
	})
}

// The ring only stands in for a broken tree, so its late pushes omit what the neighbour has, and nothing else.
func TestTheRingDoesNotRepeatTheTree(t *testing.T) {
	withAgents(t, 1, lossless, func(t *testing.T, f *agents) {
		const units = 50
		list := f.addMany(2)
		f.within(settles, "they meet", f.met)
		var batch []element
		for i := range units {
			unit := fmt.Sprint("default/web-", i)
			list[0].say(unit, "one")
			status, _ := list[0].statuses.Get("host-00", unit)
			batch = append(batch, element{setStatuses, status.id().key()})
		}
		f.within(settles, "all are alike", func() bool { return alike(f.list) })
		time.Sleep(10 * time.Second) // a pending choice of neighbours would overwrite the one below
		synctest.Wait()
		r := list[0].r
		r.scheduler.mu.Lock()
		r.scheduler.treeNeighbours = 0
		r.scheduler.mu.Unlock()
		if left := r.pusher.withoutDelivered("host-01", slices.Clone(batch)); len(left) > 0 {
			t.Errorf("%d statuses that the neighbour has are sent again", len(left))
		}
		if _, _, err := list[0].statuses.Say("default/web-7", []byte("two")); err != nil { // without a push
			t.Fatal(err)
		}
		if left := r.pusher.withoutDelivered("host-01", slices.Clone(batch)); !slices.Contains(left, batch[7]) || len(left) > units/5 {
			t.Errorf("after a change of %v, these statuses are sent: %v", batch[7], left)
		}
	})
}
