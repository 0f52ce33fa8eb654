package host

import (
	"fmt"
	goruntime "runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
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
		agenttest.WithFleet(t, 0, func(_ *testing.T, f *agenttest.Fleet) { costs[n] += costOfSharedSecret(f, n) })
	}
	small := costs[5] / smallRuns
	t.Logf("CPU time: %s for 5 DaemonSets, %s for 50, a ratio of %.1f", small, costs[50], float64(costs[50])/float64(small))
}

// costOfSharedSecret returns the CPU time that three hosts need beyond their idle time to update n protected DaemonSets to a new Secret.
func costOfSharedSecret(f *agenttest.Fleet, n int) time.Duration {
	const span = 4 * time.Minute
	login := func(password string) string {
		return "{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: " + password + "}}\n---\n"
	}
	for i := range 3 {
		f.Add(agenttest.ModelHostName(i), i < 2)
	}
	f.Within(time.Minute, "all hosts are ready", f.AllReady)
	door := f.Hosts[0]
	door.Apply("---\n" + login("old"))
	for i := range n {
		door.Apply(strings.ReplaceAll(agenttest.WebWithLogin("busybox:1", ""), "web", fmt.Sprint("web-", i)))
	}
	door.After(time.Minute)
	door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn))
	door.After(span)

	goruntime.GC()
	began := agenttest.ProcessorTime()
	door.After(span)
	idle, changed := agenttest.ProcessorTime()-began, time.Now()
	began = agenttest.ProcessorTime()
	door.Apply("---\n" + login("new"))
	door.After(span)
	cost := agenttest.ProcessorTime() - began - idle
	for _, h := range f.Hosts {
		updated := slices.DeleteFunc(h.Running(), func(c runtime.ContainerStatus) bool { return c.StartedAt.Before(changed) })
		if len(updated) != n {
			f.T.Fatalf("%s has updated %d of %d pods", h.Config.Node.Name, len(updated), n)
		}
	}
	return cost
}
