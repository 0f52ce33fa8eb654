package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/cmd/picket/internal/clitest"
	"github.com/picketd/picket/cmd/picket/internal/statuscmd"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// applyAndWait runs apply --wait for web, gives web a status, and returns the command's output and exit code.
func applyAndWait(t *testing.T, host *apitest.Host, status appsv1.DaemonSetStatus) (string, int) {
	t.Helper()
	cmd := process(t, host, "apply", "--wait", "-f", "-")
	var out strings.Builder
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(strings.ReplaceAll(webManifest, "VERSION", "1")), &out, &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ds := appliedSet(host, "1")
	ds.Status = status
	ds.Status.ObservedGeneration = ds.Generation
	host.Cache.Set(apitest.DaemonSets, ds)
	_ = cmd.Wait() // the exit code is returned
	return out.String(), cmd.ProcessState.ExitCode()
}

func TestCommandsShowWhyAPodCrashes(t *testing.T) {
	host := startHost(t)
	pod := runningPod("web-x2z4k", "host-01")
	c := &pod.Status.ContainerStatuses[0]
	c.State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}}
	c.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 3, Reason: "Error"}
	host.Cache.Set(apitest.Pods, pod)
	host.Backend.OnLogs = func(_ context.Context, _ *corev1.Pod, o *corev1.PodLogOptions, w io.Writer) error {
		_, err := fmt.Fprintf(w, "no database\x1b[2J, previous=%t\n", o.Previous)
		return err
	}
	web := clitest.SetOf("default", "web", 1, 1, 0, "ProgressDeadlineExceeded")
	web.Status.Conditions = append(web.Status.Conditions, appsv1.DaemonSetCondition{Type: daemonset.ConditionBlocked, Status: corev1.ConditionTrue, Reason: reasons.HostStuck})
	host.Backend.OnWhy = func(types.NamespacedName) (*whyinfo.Why, error) {
		return clitest.WhyOf(web, reasons.Blocked, "", whyinfo.Host{Host: "host-01", Placed: true, Pod: pod.Name, State: reasons.Failed, Reason: "CrashLoopBackOff"}), nil
	}
	const want = `container web exited with code 3. Last log line: "no database\x1b[2J, previous=true"`
	if out, code := applyAndWait(t, host, web.Status); code != 1 || !strings.Contains(out, want) {
		t.Errorf("apply --wait: exit code %d\n%s", code, out)
	}
	for _, args := range [][]string{{"status"}, {"why", "web"}} {
		for group, may := range map[string]bool{apitest.Viewers: true, "visitors": false} {
			out, _ := outputOf(t, host, append(args, "--kubeconfig", host.Kubeconfig(t, "vera", group))...)
			if strings.Contains(out, want) != may {
				t.Errorf("%s as one of %s:\n%s", args, group, out)
			}
		}
	}
}

func TestCommandsNoteADaemonSetWithoutHosts(t *testing.T) {
	host := startHost(t)
	web := clitest.SetOf("default", "web", 0, 0, 0, "RolloutComplete")
	const note = "this DaemonSet matches no host: node selector gpu=a does not match (host-01)"
	host.Backend.OnWhy = func(types.NamespacedName) (*whyinfo.Why, error) { return clitest.WhyOf(web, "NoHosts", note), nil }
	check := func(out string, code int) {
		t.Helper()
		if code != 0 || !strings.Contains(out, note) || !strings.Contains(out, "picket go on") || strings.Contains(out, "Complete") {
			t.Errorf("exit code %d\n%s", code, out)
		}
	}
	check(applyAndWait(t, host, web.Status))
	check(outputOf(t, host, "status"))
	check(outputOf(t, host, "why", "web"))
}

// The exit code does not depend on whether a daemon set is among those that status examines.
func TestStatusJudgesDaemonSetsBeyondItsLimit(t *testing.T) {
	with := func(ds *appsv1.DaemonSet, kind appsv1.DaemonSetConditionType, reason string) *appsv1.DaemonSet {
		ds.Status.Conditions = append(ds.Status.Conditions, appsv1.DaemonSetCondition{Type: kind, Status: corev1.ConditionTrue, Reason: reason})
		return ds
	}
	last := func(updated, available int32, progress string) *appsv1.DaemonSet {
		return clitest.SetOf("default", "z", 2, updated, available, progress)
	}
	unobserved := last(1, 2, "RolloutPaused")
	unobserved.Generation = 2
	var explainsAll atomic.Bool
	host := startHost(t)
	host.Backend.OnWhy = func(name types.NamespacedName) (*whyinfo.Why, error) {
		if name.Name == "z" && !explainsAll.Load() {
			return nil, apierrors.NewNotFound(appsv1.Resource("daemonsets"), name.Name)
		}
		return clitest.WhyOf(clitest.SetOf(name.Namespace, name.Name, 2, 1, 2, ""), reasons.Paused, ""), nil
	}
	for i := range statuscmd.MaxWhyRequests {
		host.Cache.Set(apitest.DaemonSets, clitest.SetOf("default", fmt.Sprint("paused-", i), 2, 1, 2, "RolloutPaused"))
	}
	for name, c := range map[string]struct {
		ds   *appsv1.DaemonSet
		code int
	}{
		"paused":                 {last(1, 2, "RolloutPaused"), 0},
		"OnDelete":               {last(1, 2, "WaitingForDelete"), 0},
		"held":                   {with(last(1, 2, "RolloutInProgress"), daemonset.ConditionBlocked, reasons.WaveHeld), 0},
		"paused and unavailable": {last(1, 1, "RolloutPaused"), 1},
		"paused and unstable":    {with(last(1, 2, "RolloutPaused"), daemonset.ConditionUnstable, ""), 1},
		"unstable":               {with(last(2, 2, "RolloutComplete"), daemonset.ConditionUnstable, ""), 1},
		"blocked":                {with(last(1, 2, "WaitingForDelete"), daemonset.ConditionBlocked, reasons.CannotMakePod), 1},
		"in progress":            {last(1, 2, "RolloutInProgress"), 1},
		"not observed":           {unobserved, 1},
	} {
		host.Cache.Set(apitest.DaemonSets, c.ds)
		if out, code := outputOf(t, host, "status"); code != c.code {
			t.Errorf("%s: exit code %d\n%s", name, code, out)
		}
	}

	explainsAll.Store(true)
	host.Cache.Set(apitest.DaemonSets, last(1, 2, "RolloutInProgress"))
	if out, code := outputOf(t, host, "status"); code != 0 {
		t.Errorf("a daemon set that the agent finds healthy is a problem:\n%s", out)
	}
}
