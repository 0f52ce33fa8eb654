package kubectlcmd

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

func TestAWaitShowsTheComparisonOnlyForAnAnomaly(t *testing.T) {
	passed := whyinfo.Host{Host: "host-01", Pod: "new", State: reasons.Available, Current: true}
	soaking, restored := passed, passed
	soaking.Compared, restored.Pod = true, "old"
	anomalous := soaking
	anomalous.Anomaly = true
	held := anomalous
	held.Reason = reasons.Anomaly
	for name, c := range map[string]struct {
		states []whyinfo.Host
		want   int
	}{
		"during the soak":  {[]whyinfo.Host{soaking, soaking}, 0},
		"after the soak":   {[]whyinfo.Host{soaking, passed, passed}, 0},
		"with an anomaly":  {[]whyinfo.Host{soaking, anomalous, anomalous}, 1},
		"during a hold":    {[]whyinfo.Host{soaking, held, held}, 1},
		"after a rollback": {[]whyinfo.Host{soaking, restored}, 0},
		"without a soak":   {[]whyinfo.Host{passed}, 0},
	} {
		var out strings.Builder
		f := newTestFollower(&out)
		f.fetchComparisons = func(context.Context, *whyinfo.Why) ([]report.Comparison, int) {
			result := anomaly.Result{At: time.Unix(1, 0), Errors: anomaly.Signal{Verdict: anomaly.Anomaly}}
			return []report.Comparison{{Host: "host-01", Result: result}}, 0
		}
		for _, h := range c.states {
			f.show(t.Context(), &whyinfo.Why{Hosts: []whyinfo.Host{h}})
		}
		if got := strings.Count(out.String(), "Comparison on host-01"); got != c.want {
			t.Errorf("%s: %d comparisons are shown, want %d:\n%s", name, got, c.want, &out)
		}
	}
}
