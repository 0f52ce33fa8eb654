package job

import (
	"fmt"

	"github.com/picketd/picket/internal/fleetinfo"
)

const briefTaint = "a taint blocks a daemon"

// rebootObstacles has the reasons why a host cannot reboot, by their brief forms. A status has no room for a remedy, so the host sends the
// brief form, and the receiver shows the whole text. The brief forms never change. Earlier releases show them as they are.
var rebootObstacles = map[string]string{
	briefTaint:               briefTaint + ", which would not start again; remove the taint, or delete the pod that picket status lists",
	"picketd is not enabled": fleetinfo.RebootNotEnabled.Obstacle(),
	"picketd is no service":  fleetinfo.RebootNoService.Obstacle(),
	"the host is ephemeral":  fleetinfo.RebootEphemeral.Obstacle(),
}

// TaintObstacle returns the Machine.Obstacle for a DaemonSet whose pod a taint keeps from starting again. why is the reason of its placement.
func TaintObstacle(daemonSet, why string) string {
	return fmt.Sprintf("%s: the DaemonSet %s would not start again, because %s; remove the taint, or delete the pod", briefTaint, daemonSet, why)
}

// briefObstacle returns the brief form of why a host cannot reboot, or the detail itself if it has none. summary is the
// detail up to its first colon.
func briefObstacle(detail, summary string) string {
	for brief, whole := range rebootObstacles {
		if detail == whole || summary == brief {
			return brief
		}
	}
	return detail
}
