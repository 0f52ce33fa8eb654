package main

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/spec/window"
)

const onceManifest = `apiVersion: batch/v1
kind: Job
metadata:
  name: once
  annotations: {picket.io/run-on: EveryHost}
spec:
  template:
    spec:
      containers: [{name: main, image: "busybox:1"}]
`

// finishOnce waits until the Job once exists, and gives it a result.
func finishOnce(host *apitest.Host, result batchv1.JobConditionType) {
	for ; ; time.Sleep(5 * time.Millisecond) {
		if object, ok := host.Cache.Get(batchv1.Resource("jobs"), "default", "once"); ok {
			j := object.(*batchv1.Job).DeepCopy()
			j.Status.Conditions = []batchv1.JobCondition{{Type: result, Status: corev1.ConditionTrue, Message: "host-02 has failed"}}
			if result == batchv1.JobComplete {
				j.Status.Conditions[0].Reason, j.Status.Conditions[0].Message = reasons.HostsMissed, "missed host-02"
			}
			if result == job.ConditionBlocked {
				j.Status.Conditions[0].Reason = reasons.WindowClosed
				j.Annotations[window.Annotation] = time.Now().UTC().Add(72*time.Hour).Format("Mon") + " 01:00-02:00 UTC"
			}
			host.Cache.Set(batchv1.Resource("jobs"), j)
			return
		}
	}
}

func TestCommandsEndWithTheResultOfAJob(t *testing.T) {
	const failed = "error: job.batch/once has failed: host-02 has failed. For details, run: picket why job/once\n"
	const finished = "has already finished (Failed), and does not run again. To run it again, first run: picket delete job once\n"
	host := startHost(t)
	for _, c := range []struct {
		args   string
		result batchv1.JobConditionType // that the Job gets while the command runs
		code   int
		want   string
	}{
		{"apply -f -", "", 0, "To follow job.batch/once, run: picket why job/once\n"},
		{"wait job/once --for=condition=Complete --timeout=1ms", "", 1, "the Job has not finished. To see why, run: picket why job/once\n"},
		{"wait job/once --for=condition=complete --timeout=-1s", batchv1.JobFailed, 1, failed},
		{"wait job/once --for=condition=Failed", "", 0, "job.batch/once condition met\n"},
		{"apply -f -", "", 0, finished},
		{"apply --wait -f -", "", 1, finished + failed},
		{"delete job once", "", 0, "deleted"},
		{"apply --wait --timeout=1m -f -", job.ConditionBlocked, 0, "job.batch/once is waiting: the maintenance window opens"},
		{"delete job once", "", 0, "deleted"},
		{"apply --wait -f -", batchv1.JobComplete, 0, "job.batch/once created\nWarning: job.batch/once missed host-02. For details"},
		{"wait job/once --for=condition=failed", "", 1, "is complete, so it will never fail\n"},
		{"get jobs", "", 0, "NAME   STATUS     COMPLETIONS   DURATION   AGE\nonce   Complete   0/0"},
		{"get all", "", 0, "job.batch/once"},
		{"check -", "", 0, "job/default/once\n    would run once on "},
		{"check - --host host-01", "", 0, "restartPolicy: Never\n"},
	} {
		cmd := process(t, host, strings.Fields(c.args)...)
		var out strings.Builder
		cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(onceManifest), &out, &out
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		if c.result != "" {
			finishOnce(host, c.result)
		}
		_ = cmd.Wait() // the code is checked below
		if code := cmd.ProcessState.ExitCode(); code != c.code || !strings.Contains(out.String(), c.want) {
			t.Errorf("picket %s: exit code %d\n%s", c.args, code, &out)
		}
	}
}

func TestPromotionPastACheckNeedsConfirmation(t *testing.T) {
	host := startHost(t, func(o *api.Options) {
		o.Promoter = apitest.Promoter(func(types.NamespacedName, api.Promotion) (string, error) { return "wave 2", nil })
	})
	host.Backend.OnWhy = func(types.NamespacedName) (*whyinfo.Why, error) {
		return &whyinfo.Why{
			Waves: []whyinfo.Wave{{State: reasons.Held, Available: 1}, {State: whyinfo.WaveWaiting}},
			Check: &wavecheck.Round{Outcome: wavecheck.Unknown},
		}, nil
	}
	if out, err := process(t, host, "rollout", "promote", "ds/web").CombinedOutput(); err == nil || !strings.Contains(string(out), "add --yes") {
		t.Errorf("without --yes: %v\n%s", err, out)
	}
	if out, err := process(t, host, "rollout", "promote", "ds/web", "--yes").CombinedOutput(); err != nil || !strings.HasSuffix(string(out), "promoted: wave 2\n") {
		t.Errorf("with --yes: %v\n%s", err, out)
	}
}

func TestPromotionWaitsForTheFirstResult(t *testing.T) {
	host := startHost(t, func(o *api.Options) {
		o.Promoter = apitest.Promoter(func(types.NamespacedName, api.Promotion) (string, error) { return "wave 2", nil })
	})
	var asked atomic.Bool
	host.Backend.OnWhy = func(types.NamespacedName) (*whyinfo.Why, error) {
		why := &whyinfo.Why{
			Waves: []whyinfo.Wave{{State: reasons.Held, Available: 1}, {State: whyinfo.WaveWaiting}},
			Hosts: []whyinfo.Host{{Host: "a", Wave: 1, Current: true, State: reasons.Available, Disruptions: 2}},
			Check: &wavecheck.Round{Outcome: wavecheck.Unknown, Early: true},
		}
		if asked.Swap(true) {
			why.Check = &wavecheck.Round{Outcome: wavecheck.Passed, Hosts: []wavecheck.Result{{Host: "a", FailedRuns: 1}}}
		}
		return why, nil
	}
	const want = "Disrupted in this wave: a (3 disruptions, 1 from failed checks)\ndaemonset.apps/web promoted: wave 2\n"
	if out, err := process(t, host, "rollout", "promote", "ds/web").CombinedOutput(); err != nil || !strings.HasSuffix(string(out), want) {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestPromoteAJob(t *testing.T) {
	host := startHost(t, func(o *api.Options) {
		o.JobReport = func(context.Context, types.NamespacedName) (*job.Report, error) {
			return &job.Report{
				Waves: []whyinfo.Wave{{State: reasons.Held}, {State: whyinfo.WaveWaiting}},
				Hosts: []job.Host{{Node: "host-01", Wave: 1, State: job.Failed}, {Node: "host-02", Wave: 2, Unreachable: true}},
			}, nil
		}
		o.Promoter = apitest.Promoter(func(name types.NamespacedName, p api.Promotion) (string, error) {
			return fmt.Sprint(name, " ", p.Job), nil
		})
	})
	out, err := process(t, host, "rollout", "promote", "job/once").CombinedOutput()
	const want = "have failed or are unreachable: host-01 (details: picket why job/once)\njob.batch/once promoted: default/once true\n"
	if err != nil || !strings.HasSuffix(string(out), want) {
		t.Errorf("%v\n%s", err, out)
	}
}
