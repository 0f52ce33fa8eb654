package statuscmd

import (
	"strings"
	"testing"

	"github.com/picketd/picket/cmd/picket/internal/clitest"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

func TestStatusNotesAPodOnATaintedHost(t *testing.T) {
	const by = "taint full:NoSchedule is not tolerated"
	ds := clitest.SetOf("ops", "web", 1, 1, 1, "RolloutComplete")
	s := statusOf(nil, ds, clitest.WhyOf(ds, reasons.Complete, "",
		whyinfo.Host{Host: "a", Pod: "web-a", Placed: true, Current: true, State: reasons.Available},
		whyinfo.Host{Host: "b", Pod: "web-b", Revision: 1, By: by, State: reasons.Available},
		whyinfo.Host{Host: "c", Pod: "web-c", Revision: 1, State: reasons.Terminating},
		whyinfo.Host{Host: "d", By: by, State: reasons.NotPlaced},
	))
	want := "ops/web: the pod on b still runs revision 1. It gets no updates and would not start again, because " + by +
		"\n    picket delete pod web-b -n ops  # or remove the taint, or tolerate it\n"
	out := &strings.Builder{}
	if err := printStatus(s, out); err != nil || !s.OK || !strings.Contains(out.String(), want) {
		t.Errorf("ok is %t, %v; want %q in\n%s", s.OK, err, want, out)
	}
}
