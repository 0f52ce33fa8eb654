package kubectlcmd

import (
	"strings"
	"sync/atomic"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cmd/picket/internal/clitest"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// Every host is told of once when it gets there, and once for each trouble.
func TestProgress(t *testing.T) {
	var out strings.Builder
	p := progressPrinter{out: &out, printed: map[string]string{}, shown: &shown{}}
	old := func(name string) whyinfo.Host {
		return whyinfo.Host{Host: name, Placed: true, Pod: "web-old-" + name, State: reasons.Available, Reason: "Before"}
	}
	current := func(name string) whyinfo.Host {
		return whyinfo.Host{Host: name, Placed: true, Pod: "web-" + name, State: reasons.Available, Current: true}
	}
	slow := whyinfo.Host{Host: "c", Placed: true, Pod: "web-c", State: reasons.NotReady, Reason: "ContainerCreating", Message: "it is slow"}
	elsewhere := whyinfo.Host{Host: "d", State: reasons.NotPlaced}
	halted := whyinfo.Rollout{State: reasons.Blocked, Message: "blocked", Command: "picket rollout undo ds/web", Desired: 3}
	for _, look := range []struct {
		rollout whyinfo.Rollout
		hosts   []whyinfo.Host
		want    string
	}{
		{whyinfo.Rollout{Desired: 3}, []whyinfo.Host{current("a"), old("b"), old("c"), elsewhere}, "web is up to date on 1 of 3 hosts\n"},
		{whyinfo.Rollout{Desired: 3}, []whyinfo.Host{current("a"), old("b"), old("c"), elsewhere}, ""},
		{whyinfo.Rollout{Desired: 3}, []whyinfo.Host{current("a"), current("b"), old("c"), elsewhere}, "b: pod web-b is available, 2 of 3\n"},
		{whyinfo.Rollout{Desired: 3}, []whyinfo.Host{current("a"), current("b"), slow, elsewhere}, "c: it is slow\n"},
		{halted, []whyinfo.Host{current("a"), current("b"), slow, elsewhere}, "blocked\nSuggested command: picket rollout undo ds/web\n"},
		{halted, []whyinfo.Host{current("a"), current("b"), slow, elsewhere}, ""},
		{whyinfo.Rollout{Desired: 3}, []whyinfo.Host{current("a"), current("b"), current("c"), elsewhere}, "c: pod web-c is available, 3 of 3\n"},
	} {
		why := &whyinfo.Why{Rollout: look.rollout, Hosts: look.hosts}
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
	p := progressPrinter{out: &out, printed: map[string]string{}, shown: &shown{}}
	why := &whyinfo.Why{Rollout: whyinfo.Rollout{State: reasons.Progressing, Message: "wave 1 ends at noon"}}
	for _, look := range []struct{ state, want string }{{whyinfo.WaveOpen, ""}, {reasons.Soaking, "wave 1 ends at noon\n"}, {reasons.Soaking, ""}} {
		why.Waves = []whyinfo.Wave{{State: look.state}}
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
	v := &progressViewer{StatusViewer: viewer, out: &out, fetchWhy: func(name types.NamespacedName) (*whyinfo.Why, error) {
		if name.String() != "default/web" {
			t.Errorf("asked for %s", name)
		}
		host := whyinfo.Host{Host: "host-01", Pod: "web-x", Placed: true, State: reasons.Updating}
		if available.Load() {
			host.State, host.Current = reasons.Available, true
		}
		looked <- struct{}{}
		return &whyinfo.Why{Rollout: whyinfo.Rollout{Desired: 1}, Hosts: []whyinfo.Host{host}}, nil
	}}
	status := func(updated int32) (string, bool) {
		ds := clitest.SetOf("default", "web", 1, updated, updated, "")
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

func TestProgressOfALargeFleet(t *testing.T) {
	var out strings.Builder
	p := progressPrinter{out: &out, printed: map[string]string{}, shown: &shown{}}
	why := clitest.HalfUpdated()
	for i := range 300 {
		why.Hosts[i].State, why.Hosts[i].Reason = reasons.Available, ""
	}
	p.printChanges(why)
	for i := range 300 {
		why.Hosts[i].State, why.Hosts[i].Reason = reasons.NotReady, "ContainerCreating"
		why.Hosts[i].Message = "the pod is slow"
	}
	for i := range 40 {
		why.Hosts[2800+i].Current = true
	}
	p.printChanges(why)
	const want = `web is up to date on 2500 of 4800 hosts
host-0000, host-0001, host-0002 and 297 more: the pod is slow
host-2800, host-2801, host-2802 and 37 more: 40 new pods available, 2240 of 4800
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out.String(), want)
	}
}
