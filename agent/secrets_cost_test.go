package agent

import (
	"fmt"
	goruntime "runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime"
)

// The CPU time of a change should be proportional to the number of the DaemonSets that it updates. The time is that of the whole process,
// so run this test alone.
func TestCostOfASharedSecret(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	const smallRuns = 4 // a small change varies more
	costs := map[int]time.Duration{}
	for _, n := range slices.Insert(slices.Repeat([]int{5}, smallRuns), smallRuns/2, 50) {
		withNewFleet(t, fleetlevel.Known, func(_ *testing.T, f *testFleet) { costs[n] += f.costOfSharedSecret(n) })
	}
	small := costs[5] / smallRuns
	t.Logf("CPU time: %s for 5 DaemonSets, %s for 50, a ratio of %.1f", small, costs[50], float64(costs[50])/float64(small))
}

// costOfSharedSecret returns the CPU time that three hosts need beyond their idle time to update n protected DaemonSets to a new Secret.
func (f *testFleet) costOfSharedSecret(n int) time.Duration {
	const span = 4 * time.Minute
	login := func(password string) string {
		return "{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: " + password + "}}\n---\n"
	}
	for i := range 3 {
		f.add(modelHostName(i), i < 2)
	}
	f.within(time.Minute, "all hosts are ready", f.allReady)
	door := f.hosts[0]
	door.apply("---\n" + login("old"))
	for i := range n {
		door.apply(strings.ReplaceAll(webWithLogin("busybox:1", ""), "web", fmt.Sprint("web-", i)))
	}
	door.after(time.Minute)
	door.apply(defaultsOf(protectOn))
	door.after(span)

	goruntime.GC()
	began := processorTime()
	door.after(span)
	idle, changed := processorTime()-began, time.Now()
	began = processorTime()
	door.apply("---\n" + login("new"))
	door.after(span)
	cost := processorTime() - began - idle
	for _, h := range f.hosts {
		updated := slices.DeleteFunc(h.running(), func(c runtime.ContainerStatus) bool { return c.StartedAt.Before(changed) })
		if len(updated) != n {
			f.t.Fatalf("%s has updated %d of %d pods", h.cfg.Node.Name, len(updated), n)
		}
	}
	return cost
}
