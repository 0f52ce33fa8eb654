package main

import (
	"context"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

func TestCommandsAfterARestoredRevision(t *testing.T) {
	host := startHost(t)
	expect := func(command, stdin string, code int, want string) {
		t.Helper()
		cmd := process(t, host, strings.Fields(command)...)
		cmd.Stdin = strings.NewReader(stdin)
		if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out), want) {
			t.Errorf("%s: exit code %d, want %d and %q:\n%s", command, cmd.ProcessState.ExitCode(), code, want, out)
		}
	}
	publish := func(annotation string, updated int32, c appsv1.DaemonSetCondition) {
		ds := appliedSet(host, "1")
		ds.Annotations[annotation], ds.Annotations[revisionmeta.AnnotationSkipped] = "true", "used=1"
		ds.Status = appsv1.DaemonSetStatus{
			ObservedGeneration: ds.Generation, DesiredNumberScheduled: 1, NumberAvailable: 1, UpdatedNumberScheduled: updated, Conditions: []appsv1.DaemonSetCondition{c},
		}
		host.Cache.Set(apitest.DaemonSets, ds)
	}
	const wait = "apply --wait --timeout=1m -f -"
	object := func(kind, name string) string {
		return "apiVersion: v1\nkind: " + kind + "\nmetadata: {name: " + name + "}\n"
	}
	expect("apply -f -", strings.Replace(webManifest, `VERSION"`, `1", envFrom: [{configMapRef: {name: used}}, {secretRef: {name: used}}]`, 1), 0, "created")
	expect(wait, object("ConfigMap", "used"), 0, "created") // it restarts no pod

	publish("picket.io/restart-on-config", 1, appsv1.DaemonSetCondition{Type: reasons.ConfigOutdated, Status: corev1.ConditionTrue, Message: "earlier contents"})
	expect(wait, object("ConfigMap", "used"), 1, "earlier contents\n    picket rollout restart ds/web")
	expect(wait, object("ConfigMap", "unused"), 0, "created")
	expect(wait, object("Secret", "used"), 0, `Warning: daemon set "web": earlier contents`)
	expect("why ds/web", "", 0, "earlier contents\n    picket rollout restart ds/web")
	expect("status", "", 1, "picket rollout restart ds/web")
	expect("rollout status ds/web", "", 0, "successfully") // an undo has succeeded

	publish(revisionmeta.AnnotationFailed, 0, appsv1.DaemonSetCondition{Type: daemonset.ConditionProgressing, Reason: reasons.RolledBack, Message: "it failed"})
	expect(wait, object("Secret", "used"), 1, "it failed")
	expect("rollout status ds/web --timeout=1m", "", 1, "it failed")
	expect("why ds/web", "", 0, "Cause: not stored")
	publish(revisionmeta.AnnotationFailed, 0, appsv1.DaemonSetCondition{Type: failure.ConditionFailed, Reason: reasons.RolledBack, Message: "it crashed"})
	expect("why ds/web", "", 0, "Cause: it crashed\n")
	expect("rollout undo ds/web", "", 0, "already rolled back")
	expect(strings.TrimPrefix(revisionmeta.AcceptCommand(appliedSet(host, "1")), "picket "), "", 0, "web accepted")
	expect("rollout accept web", "", 0, "no rollback to accept")
	expect("rollout accept job/web", "", 1, "expected one DaemonSet")
	expect("logs web", "", 1, "picket logs ds/web")
	if revisionmeta.HasFailed(appliedSet(host, "1")) {
		t.Error("the printed command does not accept the rollback")
	}
}

func TestTheCauseOfACrashLoopNamesItsLimit(t *testing.T) {
	for _, c := range []struct {
		reason, log string
		want        bool
	}{
		{failure.Exited, "dial tcp 10.0.0.9:5432: connection refused", true},
		{failure.Exited, `sh: syntax error: unexpected "do"`, false},
		{"OOMKilled", "connecting", false},
	} {
		host := startHost(t, func(o *api.Options) {
			o.FailureLog = func(context.Context, types.NamespacedName, int64) (string, error) { return c.log, nil }
		})
		host.Backend.OnWhy = func(name types.NamespacedName) (*whyinfo.Why, error) {
			answer, err := why(name)
			answer.Failure = &failure.Failure{Revision: 2, Host: "host-01", Cause: failure.Cause{Reason: c.reason, Pod: "web-x2z4k"}}
			return answer, err
		}
		run := func(command string) string {
			cmd := process(t, host, strings.Fields(command)...)
			cmd.Stdin = strings.NewReader(strings.ReplaceAll(webManifest, "VERSION", "1"))
			out, _ := cmd.CombinedOutput()
			return string(out)
		}
		run("apply -f -")
		ds := appliedSet(host, "1")
		ds.Annotations[protect.MaxRestarts] = "3"
		ds.Status = appsv1.DaemonSetStatus{ObservedGeneration: ds.Generation, DesiredNumberScheduled: 1, Conditions: []appsv1.DaemonSetCondition{
			{Type: daemonset.ConditionProgressing, Reason: reasons.RolledBack},
			{Type: failure.ConditionFailed, Reason: reasons.RolledBack, Message: "it crashed"},
		}}
		host.Cache.Set(apitest.DaemonSets, ds)
		for _, command := range []string{"why ds/web", "apply --wait --timeout=1m -f -"} {
			if out := run(command); !strings.Contains(out, c.log) || strings.Contains(out, "picket.io/max-restarts (now 3)") != c.want {
				t.Errorf("%s after %s:\n%s", command, c.reason, out)
			}
		}
	}
}
