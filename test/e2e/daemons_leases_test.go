//go:build realhost

package e2e

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
)

const candidates = `
{apiVersion: v1, kind: ServiceAccount, metadata: {name: candidate}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: candidate}
rules: [{apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: candidate}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: candidate}
subjects: [{kind: ServiceAccount, name: candidate, namespace: default}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: candidate}
spec:
  selector: {matchLabels: {app: candidate}}
  template:
    metadata: {labels: {app: candidate}}
    spec:
      serviceAccountName: candidate
      nodeSelector: {candidate: "true"}
      containers:
      - name: main
        image: candidate:1
        env: [{name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
`

// Pods on two plain hosts elect a leader with client-go. When the leader's host is cut off, it stops before the other pod starts.
func TestRealDaemonsLeaderElection(t *testing.T) {
	image := daemonImage(t, "candidate", "PICKET_CANDIDATE", "make daemons-test builds it")
	f := newRealFleet(t, 3, 0, lab.Options{NoDoor: func(i int) bool { return i > 0 }})
	door, first, second := f.Hosts[0], f.Hosts[1], f.Hosts[2]
	f.pushImage("candidate:1", image)
	f.Run(door, candidates, "apply", "-f", "-")
	f.Run(door, "", "label", "node", first.Name, "candidate=true")
	f.awaitLeadership(first, "started")
	f.Run(door, "", "label", "node", second.Name, "candidate=true")
	follower := f.awaitRunningPod(second, "candidate")

	f.Must(f.Isolate(first))
	cut := time.Now()
	stopped, started := f.awaitLeadership(first, "stopped"), f.awaitLeadership(second, "started")
	t.Logf("the leader stopped %s after the cut, and its successor started after %s", stopped.Sub(cut), started.Sub(cut))
	if !stopped.Before(started) {
		t.Errorf("both pods led for %s", stopped.Sub(started))
	}
	f.Must(f.Heal())
	f.awaitHealthy(door, follower)
	if out := f.Run(door, "", "get", "lease", "candidate"); !strings.Contains(out, second.Name) {
		t.Errorf("%s does not hold the Lease:\n%s", second.Name, out)
	}
}

// awaitLeadership returns when the candidate on a host first started or stopped leading.
func (f *realFleet) awaitLeadership(h *lab.Host, change string) time.Time {
	f.T.Helper()
	pod, nanoseconds := f.awaitRunningPod(h, "candidate"), int64(0)
	f.awaitDaemon(h, pod, func() error {
		out, err := f.Try(h, "", "logs", pod.Name)
		if err != nil {
			return err
		}
		match := regexp.MustCompile(`(?m)^` + change + ` (\d+)$`).FindStringSubmatch(out)
		if match == nil {
			return fmt.Errorf("it has not %s leading", change)
		}
		nanoseconds, err = strconv.ParseInt(match[1], 10, 64)
		return err
	})
	return time.Unix(0, nanoseconds)
}
