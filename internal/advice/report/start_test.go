package report

import (
	"testing"
	"time"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

func TestAPodThatIsNeverReadyEndsTheWait(t *testing.T) {
	for reason, want := range map[string][2]bool{"CrashLoopBackOff": {true, true}, "ReadinessProbe": {false, true}, "ContainerCreating": {false, false}} {
		h := whyinfo.Host{Pod: "web-x2z4k", State: reasons.NotReady, Reason: reason}
		if got := [2]bool{HasFailedToStart(h, 5*time.Second), HasFailedToStart(h, 10*time.Minute)}; got != want {
			t.Errorf("%s: failed after 5 seconds and after 10 minutes: %v", reason, got)
		}
	}
}
