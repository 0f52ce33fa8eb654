package agent

import (
	"strings"
	"testing"
	"time"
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
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		if err := f.hosts[0].tryApply(once); err == nil || !strings.Contains(err.Error(), "finish-upgrade") {
			t.Fatalf("before the upgrade is finished: %v", err)
		}
		if _, err := f.hosts[0].raiseLevel(); err != nil {
			t.Fatal(err)
		}
		f.hosts[0].apply(once)
		time.Sleep(time.Minute)
		f.expectNoProblem(time.Second)
		f.hosts[1].crashContainer("other")
		time.Sleep(time.Minute)
		for _, h := range f.hosts {
			if s := h.podReport(); s.OK || !strings.Contains(s.Problems[0].Message, "is not ready: ") {
				t.Fatalf("%s reports %+v", h.cfg.Node.Name, s.Problems)
			}
		}
		f.hosts[1].crashContainer("web")
		time.Sleep(time.Minute)
		f.expectNoProblem(time.Second)
	})
}
