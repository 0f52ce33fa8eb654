package main

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/daemonset"
)

// Every host is told of once when it gets there, and once for each trouble.
func TestProgress(t *testing.T) {
	var out strings.Builder
	p := progressPrinter{out: &out, printed: map[string]string{}}
	old := func(name string) daemonset.WhyHost {
		return daemonset.WhyHost{Host: name, Placed: true, Pod: "web-old-" + name, State: daemonset.HostAvailable, Reason: "Before"}
	}
	current := func(name string) daemonset.WhyHost {
		return daemonset.WhyHost{Host: name, Placed: true, Pod: "web-" + name, State: daemonset.HostAvailable, Current: true}
	}
	crashing := daemonset.WhyHost{Host: "c", Placed: true, Pod: "web-c", State: daemonset.HostNotReady, Reason: "CrashLoopBackOff", Message: "it crashes"}
	elsewhere := daemonset.WhyHost{Host: "d", State: daemonset.HostNotPlaced}
	halted := daemonset.WhyRollout{State: daemonset.RolloutBlocked, Message: "blocked", Command: "picket rollout undo ds/web", Desired: 3}
	for _, look := range []struct {
		rollout daemonset.WhyRollout
		hosts   []daemonset.WhyHost
		want    string
	}{
		{daemonset.WhyRollout{Desired: 3}, []daemonset.WhyHost{current("a"), old("b"), old("c"), elsewhere}, "web is up to date on 1 of 3 hosts\n"},
		{daemonset.WhyRollout{Desired: 3}, []daemonset.WhyHost{current("a"), old("b"), old("c"), elsewhere}, ""},
		{daemonset.WhyRollout{Desired: 3}, []daemonset.WhyHost{current("a"), current("b"), old("c"), elsewhere}, "b: pod web-b is available, 2 of 3\n"},
		{daemonset.WhyRollout{Desired: 3}, []daemonset.WhyHost{current("a"), current("b"), crashing, elsewhere}, "c: it crashes\n"},
		{halted, []daemonset.WhyHost{current("a"), current("b"), crashing, elsewhere}, "blocked\nTo continue, run: picket rollout undo ds/web\n"},
		{halted, []daemonset.WhyHost{current("a"), current("b"), crashing, elsewhere}, ""},
		{daemonset.WhyRollout{Desired: 3}, []daemonset.WhyHost{current("a"), current("b"), current("c"), elsewhere}, "c: pod web-c is available, 3 of 3\n"},
	} {
		why := &daemonset.Why{Rollout: look.rollout, Hosts: look.hosts}
		why.Name = "web"
		out.Reset()
		if p.printChanges(why); out.String() != look.want {
			t.Errorf("it says\n%swant\n%s", out.String(), look.want)
		}
	}
}

// While nothing happens in a wave, a terminal says once until when.
func TestProgressOfAWave(t *testing.T) {
	var out strings.Builder
	p := progressPrinter{out: &out, printed: map[string]string{}}
	why := &daemonset.Why{Rollout: daemonset.WhyRollout{State: daemonset.RolloutProgressing, Message: "wave 1 ends at noon"}}
	for _, look := range []struct{ state, want string }{{daemonset.WaveOpen, ""}, {daemonset.WaveSoaking, "wave 1 ends at noon\n"}, {daemonset.WaveSoaking, ""}} {
		why.Waves = []daemonset.WhyWave{{State: look.state}}
		out.Reset()
		if p.printChanges(why); out.String() != look.want {
			t.Errorf("%s: %q", look.state, out.String())
		}
	}
}

// kubectl prints its own texts; the hosts are told of beside them, the last one before kubectl ends.
func TestProgressBesideKubectl(t *testing.T) {
	viewer, err := kubectlViewer(&meta.RESTMapping{GroupVersionKind: appsv1.SchemeGroupVersion.WithKind("DaemonSet")})
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	var available atomic.Bool
	looked := make(chan struct{}, 2)
	v := &progressViewer{StatusViewer: viewer, out: &out, fetchWhy: func(name types.NamespacedName) (*daemonset.Why, error) {
		if name.String() != "default/web" {
			t.Errorf("asked for %s", name)
		}
		host := daemonset.WhyHost{Host: "host-01", Pod: "web-x", Placed: true, State: daemonset.HostUpdating}
		if available.Load() {
			host.State, host.Current = daemonset.HostAvailable, true
		}
		looked <- struct{}{}
		return &daemonset.Why{Rollout: daemonset.WhyRollout{Desired: 1}, Hosts: []daemonset.WhyHost{host}}, nil
	}}
	status := func(updated int32) (string, bool) {
		ds := setOf("default", "web", 1, updated, updated, "")
		ds.Spec.UpdateStrategy.Type = appsv1.RollingUpdateDaemonSetStrategyType
		object, err := runtime.DefaultUnstructuredConverter.ToUnstructured(ds)
		if err != nil {
			t.Fatal(err)
		}
		text, done, err := v.Status(&unstructured.Unstructured{Object: object}, 0)
		if err != nil {
			t.Error(err)
		}
		return text, done
	}
	if text, done := status(0); done || text != `Waiting for daemon set "web" rollout to finish: 0 out of 1 new pods have been updated...`+"\n" {
		t.Errorf("%q %v", text, done)
	}
	<-looked
	if text, done := status(0); done || text != "" {
		t.Errorf("an unchanged status is printed again: %q %v", text, done)
	}
	<-looked
	available.Store(true)
	if text, done := status(1); !done || text != `daemon set "web" successfully rolled out`+"\n" {
		t.Errorf("%q %v", text, done)
	}
	if want := "host-01: pod web-x is available, 1 of 1\n"; out.String() != want {
		t.Errorf("it says %q, want %q", out.String(), want)
	}
}

// apply --wait ends with the rollout, and says nothing of it where no person looks on.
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
			s.Conditions = []appsv1.DaemonSetCondition{{Type: daemonset.ConditionBlocked, Status: corev1.ConditionTrue, Reason: daemonset.BlockedByStuckHost, Message: "halted"}}
		}},
		{"3", "daemonset.apps/web configured\n", `daemon set "web": 0 of 1 pods are updated; wave 1 is through` + "\n", 0, func(s *appsv1.DaemonSetStatus) {
			s.Conditions = []appsv1.DaemonSetCondition{{Type: daemonset.ConditionBlocked, Status: corev1.ConditionTrue, Reason: daemonset.BlockedByWave, Message: "wave 1 is through"}}
		}},
		{"4", "daemonset.apps/web configured\n", `error: the rollout of daemon set "web" is blocked: nobody tried it` + "\n", 1, func(s *appsv1.DaemonSetStatus) {
			s.Conditions = []appsv1.DaemonSetCondition{{Type: daemonset.ConditionBlocked, Status: corev1.ConditionTrue, Reason: daemonset.BlockedByStuckWave, Message: "nobody tried it"}}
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
		if code := cmd.ProcessState.ExitCode(); code != tt.code || stdout.String() != tt.stdout || !strings.HasSuffix(stderr.String(), tt.stderr) || tt.stderr == "" && stderr.Len() > 0 {
			t.Errorf("version %s: exit %d\n%s%s", tt.version, code, stdout.String(), stderr.String())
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
