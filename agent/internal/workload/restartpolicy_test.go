package workload

import (
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
)

// A DaemonSet's container that is not restarted is reported on all hosts, and a pod in which none is left is replaced.
func TestRestartPolicyNeverInADaemonSet(t *testing.T) {
	const once = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - {name: web, image: "busybox:1", restartPolicy: Never}
        - {name: other, image: "busybox:1", restartPolicy: Never}
`
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.Hosts[0].Apply(once)
		time.Sleep(time.Minute)
		f.ExpectNoProblem(time.Second)
		f.Hosts[1].CrashContainer("other")
		time.Sleep(time.Minute)
		for _, h := range f.Hosts {
			if s := h.PodReport(); s.OK || !strings.Contains(s.Problems[0].Message, "is not ready: ") {
				t.Fatalf("%s reports %+v", h.Config.Node.Name, s.Problems)
			}
		}
		f.Hosts[1].CrashContainer("web")
		time.Sleep(time.Minute)
		f.ExpectNoProblem(time.Second)
	})
}
