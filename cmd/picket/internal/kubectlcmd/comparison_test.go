package kubectlcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/reasons"
)

func TestAWaitShowsTheComparisonOnce(t *testing.T) {
	passed := daemonset.WhyHost{Host: "host-01", Pod: "new", State: reasons.Available, Current: true}
	soaking, restored := passed, passed
	soaking.Compared, restored.Pod = true, "old"
	anomalous := soaking
	anomalous.Anomaly = true
	held := anomalous
	held.Reason = reasons.Anomaly
	for name, c := range map[string]struct {
		states []daemonset.WhyHost
		want   int
	}{
		"during the soak":  {[]daemonset.WhyHost{soaking, soaking}, 0},
		"after the soak":   {[]daemonset.WhyHost{soaking, passed, passed}, 1},
		"a brief answer":   {[]daemonset.WhyHost{soaking, {Host: "host-02"}}, 1},
		"with an anomaly":  {[]daemonset.WhyHost{soaking, anomalous, anomalous}, 1},
		"during a hold":    {[]daemonset.WhyHost{soaking, held, held}, 1},
		"after a rollback": {[]daemonset.WhyHost{soaking, restored}, 0},
		"without a soak":   {[]daemonset.WhyHost{passed}, 0},
	} {
		var out strings.Builder
		p := comparisonPrinter{out: &out, shown: &shown{}, fetch: func(*daemonset.Why) ([]report.Comparison, int) {
			return []report.Comparison{{Host: "host-01", Result: anomaly.Result{At: time.Unix(1, 0)}}}, 0
		}}
		for _, h := range c.states {
			p.print(&daemonset.Why{Hosts: []daemonset.WhyHost{h}})
		}
		if got := strings.Count(out.String(), "Comparison on host-01"); got != c.want {
			t.Errorf("%s: %d comparisons are shown, want %d:\n%s", name, got, c.want, &out)
		}
	}
}
