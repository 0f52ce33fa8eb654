package agent_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// After a first round of updates and ConfigMap changes, two more equal rounds add almost nothing to the live heap of two doors. The test
// runs in its own process, because other tests share the heap.
func TestChurnDoesNotGrowTheHeap(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	if !simtest.InOwnProcess(t) {
		return
	}
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		var skipped atomic.Int64 // the events' clock is ahead, because an hour of gossip is slow even in virtual time
		f.Hosts[0].Quiet()
		for _, h := range f.Hosts {
			agenttest.InLoop(h.Host, func() bool {
				h.Loop.Events.Now = func() time.Time { return time.Now().Add(time.Duration(skipped.Load())) }
				return true
			})
		}
		var heap [3]int64
		for round := range heap {
			churnOnce(f, round)
			skipped.Add(int64(2 * events.TTL))
			heap[round] = agenttest.SettledHeap(f)
		}
		t.Logf("live heap after each round, in bytes: %d", heap)
		if growth := heap[2] - heap[0]; growth > 1<<20 { // connections and the log of the fake runtime use at most 0.4 MB
			t.Errorf("two rounds added %d KiB to the live heap", growth>>10)
		}
	})
}

// churnOnce creates a DaemonSet, updates it and a ConfigMap many times, and deletes it.
func churnOnce(f *agenttest.Fleet, round int) {
	const updates = 15
	door := f.Hosts[0]
	for n := round * updates; n < (round+1)*updates; n++ {
		hostname := fmt.Sprint("h", n)
		door.Apply(agenttest.WebOf("busybox", "hostname: "+hostname))
		f.Within(time.Minute, "the update is complete", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return h.WebReady(2, 2) && !slices.ContainsFunc(h.Pods(), func(p *corev1.Pod) bool { return p.Spec.Hostname != hostname })
			})
		})
		for i := range 3 {
			door.Apply(fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: c}, data: {a: '%01000d'}}", 3*n+i))
		}
	}
	if err := door.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
		f.T.Fatal(err)
	}
	f.Within(time.Minute, "the pods are gone", func() bool {
		return f.Everywhere(func(h *agenttest.FleetHost) bool { return len(h.Pods()) == 0 })
	})
}
