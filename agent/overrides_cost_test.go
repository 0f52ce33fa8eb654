package agent_test

import (
	"fmt"
	"maps"
	goruntime "runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// Each DaemonSet has 100 overrides and copies a label, and each host runs one of the overrides.
func TestCostOfOverrides(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	hosts := agenttest.FleetSize(t, 0)
	if hosts == 0 {
		t.Skip("set PICKET_HOSTS=5000 to measure the cost of overrides")
	}
	defer debug.SetGCPercent(debug.SetGCPercent(50))
	defer goruntime.GOMAXPROCS(goruntime.GOMAXPROCS(1))
	list := make([]string, 100)
	for i := range list {
		list[i] = agenttest.OverrideOf(fmt.Sprintf("rack=r%d", i), fmt.Sprintf("args: [--rack=%d], resources: {limits: {memory: %dMi}}", i, 100+i))
	}
	measure := func(count int, manifest func(image string) string) figures {
		return measureShare(t, hosts, 20, false, func(s *hostShare) {
			s.LabelNode(map[string]string{"rack": "r99"})
			s.overrides, s.manifest = count, manifest
		})
	}
	plain := measure(0, func(image string) string {
		return strings.Replace(agenttest.VariedWeb(image, ""), `picket.io/from-node: "rack, uplink", picket.io/overrides: "[]"`, "", 1)
	})
	varied := measure(len(list), func(image string) string { return agenttest.VariedWeb(image, "", list...) })
	for _, what := range slices.Sorted(maps.Keys(plain.costs)) {
		t.Logf("%+4.0f %% with overrides: %s", 100*(float64(varied.costs[what])/float64(plain.costs[what])-1), what)
	}
	if t.Logf("live heap: %.1f MB, and %.1f MB with overrides", plain.live, varied.live); varied.live > 1.1*plain.live {
		t.Error("overrides increase the heap by more than 10 %")
	}
}
