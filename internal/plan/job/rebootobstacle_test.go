package job

import (
	"strings"
	"testing"

	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/plan/daemonset"
)

func TestOtherHostsShowTheRemedyOfARebootObstacle(t *testing.T) {
	for detail, want := range map[string]string{
		TaintObstacle("monitoring/node-exporter", "taint full:NoSchedule is not tolerated"): "remove the taint, or delete the pod that picket status lists",

		fleetinfo.RebootNotEnabled.Obstacle(): "systemctl enable picketd",
		fleetinfo.RebootNoService.Obstacle():  "as the systemd service picketd.service",
		fleetinfo.RebootEphemeral.Obstacle():  "leaves the fleet when it shuts down",
	} {
		received, err := daemonset.DecodeStatus(daemonset.Status{Detail: causeCannotReboot.shortDetail(detail)}.Encode())
		if got := explainCause(causeCannotReboot, received, Host{}); err != nil || !strings.HasSuffix(got, want) {
			t.Errorf("got %q, %v; want the end %q", got, err, want)
		}
	}
}
