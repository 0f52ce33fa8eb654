package main

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// apply --wait ends with the rollout, and logs its progress on stderr.
func TestApplyWaits(t *testing.T) {
	host := startHost(t)
	for _, tt := range []struct {
		version, stdout, stderr string
		code                    int
		status                  func(*appsv1.DaemonSetStatus)
	}{
		{"1", "daemonset.apps/web created\n", "", 0, func(s *appsv1.DaemonSetStatus) {
			s.DesiredNumberScheduled, s.UpdatedNumberScheduled, s.NumberAvailable = 1, 1, 1
		}},
		{"2", "daemonset.apps/web configured\n", `error: daemon set "web" exceeded its progress deadline: halted` + "\n", 1, func(s *appsv1.DaemonSetStatus) {
			s.UpdatedNumberScheduled = 0
			s.Conditions = []appsv1.DaemonSetCondition{{Type: daemonset.ConditionBlocked, Status: corev1.ConditionTrue, Reason: reasons.HostStuck, Message: "halted"}}
		}},
		{"3", "daemonset.apps/web configured\n", `daemon set "web": 0 of 1 pods are updated; wave 1 is through` + "\n", 0, func(s *appsv1.DaemonSetStatus) {
			s.Conditions = []appsv1.DaemonSetCondition{{Type: daemonset.ConditionBlocked, Status: corev1.ConditionTrue, Reason: reasons.WaveHeld, Message: "wave 1 is through"}}
		}},
		{"4", "daemonset.apps/web configured\n", `error: the rollout of daemon set "web" is blocked: nobody tried it` + "\n", 1, func(s *appsv1.DaemonSetStatus) {
			s.Conditions = []appsv1.DaemonSetCondition{{Type: daemonset.ConditionBlocked, Status: corev1.ConditionTrue, Reason: reasons.WaveStuck, Message: "nobody tried it"}}
		}},
	} {
		cmd := process(t, host, "apply", "--wait", "-f", "-")
		cmd.Stdin = strings.NewReader(strings.ReplaceAll(webManifest, "VERSION", tt.version))
		var stdout, stderr strings.Builder
		cmd.Stdout, cmd.Stderr = &stdout, &stderr
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		ds := appliedSet(host, tt.version)
		ds.Status.ObservedGeneration = ds.Generation
		tt.status(&ds.Status)
		host.Cache.Set(apitest.DaemonSets, ds)
		_ = cmd.Wait() // the code tells
		if code := cmd.ProcessState.ExitCode(); code != tt.code || stdout.String() != tt.stdout || !strings.HasSuffix(stderr.String(), tt.stderr) {
			t.Errorf("version %s: exit %d\n%s%s", tt.version, code, stdout.String(), stderr.String())
		}
		if n := strings.Count(stderr.String(), "web: blocked: 1 of 3 pods are updated"); n > 1 {
			t.Errorf("version %s: the unchanged progress is printed %d times:\n%s", tt.version, n, &stderr)
		}
	}
}

// After its timeout a script's log says what the rollout waits for.
func TestApplyTellsWhyItWaitedInVain(t *testing.T) {
	cmd := process(t, startHost(t), "apply", "--wait", "--timeout=1ms", "-f", "-")
	cmd.Stdin = strings.NewReader(strings.ReplaceAll(webManifest, "VERSION", "1"))
	out, err := cmd.CombinedOutput()
	if want := "error: timed out waiting for the condition; picket why ds/web: blocked: 1 of 3 pods are updated; host-03, lost in the update, may come back\n"; err == nil || !strings.HasSuffix(string(out), want) {
		t.Errorf("%v\n%s", err, out)
	}
}

const webManifest = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: "busybox:VERSION"}]
`

// appliedSet waits until web is there in a version, and returns a copy.
func appliedSet(host *apitest.Host, version string) *appsv1.DaemonSet {
	for {
		if obj, ok := host.Cache.Get(apitest.DaemonSets, "default", "web"); ok {
			if ds := obj.(*appsv1.DaemonSet).DeepCopy(); strings.HasSuffix(ds.Spec.Template.Spec.Containers[0].Image, ":"+version) {
				return ds
			}
		}
		time.Sleep(time.Millisecond)
	}
}
