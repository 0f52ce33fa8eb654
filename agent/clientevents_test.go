package agent_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/events"
	clientrecord "k8s.io/client-go/tools/record"

	"github.com/picketd/picket/agent/internal/agenttest"
	ownevents "github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// about lists the reasons of the events about a pod as `kubectl describe` asks for them, with how often each happened.
func about(t *testing.T, c *kubernetes.Clientset, pod *corev1.Pod) (reasons []string) {
	t.Helper()
	list, err := c.CoreV1().Events(pod.Namespace).List(t.Context(), metav1.ListOptions{
		FieldSelector: fmt.Sprintf("involvedObject.name=%s,involvedObject.namespace=%s,involvedObject.kind=Pod,involvedObject.uid=%s", pod.Name, pod.Namespace, pod.UID),
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range list.Items {
		count := e.Count
		if e.Series != nil {
			count = e.Series.Count
		}
		reasons = append(reasons, fmt.Sprint(e.Reason, " ", count))
	}
	slices.Sort(reasons)
	return reasons
}

// Events that controllers write with client-go, in either API group and through any host, are shown beside the agents' own.
func TestEventsOfControllers(t *testing.T) {
	agenttest.WithClients(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.Hosts[0].Apply(agenttest.WebOf("busybox", ""))
		f.Within(10*time.Second, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
		pod := f.Hosts[2].OwnPod()
		pod.GetObjectKind().SetGroupVersionKind(corev1.SchemeGroupVersion.WithKind("Pod"))
		two, three := f.Client(f.Hosts[1], pki.Operator), f.Client(f.Hosts[2], pki.Viewer)

		old := clientrecord.NewBroadcaster()
		old.StartRecordingToSink(&typedcorev1.EventSinkImpl{Interface: two.CoreV1().Events("")})
		recorder := old.NewRecorder(scheme.Scheme, corev1.EventSource{Component: "controller"})
		recording, stop := context.WithCancel(t.Context())
		modern := events.NewBroadcaster(&events.EventSinkImpl{Interface: two.EventsV1()})
		f.Must(modern.StartRecordingToSinkWithContext(recording))
		for range 3 { // client-go tells the newer group of the third one minutes later
			recorder.Event(pod, corev1.EventTypeWarning, "Odd", "it looks odd")
			time.Sleep(time.Second) // the time is part of an event's name
			modern.NewRecorder(scheme.Scheme, "controller").Eventf(pod, nil, corev1.EventTypeNormal, "Checked", "Check", "it was checked")
			time.Sleep(time.Second)
		}
		got := strings.Join(about(t, three, pod), ", ")
		for _, want := range []string{"Checked 2", "Odd 3", "Started 1"} {
			if !strings.Contains(got, want) {
				t.Errorf("the events of the pod are %s, want also %s", got, want)
			}
		}
		old.Shutdown()
		modern.Shutdown()
		stop()

		list, err := three.EventsV1().Events("default").List(t.Context(), metav1.ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		i := slices.IndexFunc(list.Items, func(e eventsv1.Event) bool { return e.Reason == "Checked" })
		if i < 0 {
			t.Fatalf("no event of the controller in %+v", list.Items)
		}
		if one, err := three.CoreV1().Events("default").Get(t.Context(), list.Items[i].Name, metav1.GetOptions{}); err != nil || one.Message != "it was checked" {
			t.Errorf("by its name, from a host that has it not: %+v, %v", one, err)
		}
	})
}

// Clients can write as many events as they like: the newest stay, for an hour, and the agent's own do too.
func TestManyEventsOfClients(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithClients(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		h.Apply(agenttest.WebOf("busybox", ""))
		f.Within(10*time.Second, "web runs", func() bool { return h.WebReady(1, 1) })
		client := f.Client(h, pki.Operator).CoreV1().Events("default")
		write := func(name string) {
			t.Helper()
			event := &corev1.Event{ObjectMeta: metav1.ObjectMeta{Name: name}, InvolvedObject: corev1.ObjectReference{Namespace: "default", Name: "web", Kind: "DaemonSet"}, Reason: "Told"}
			if _, err := client.Create(t.Context(), event, metav1.CreateOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		for i := range ownevents.EventsLimit + 100 {
			write(fmt.Sprint("e", i))
			time.Sleep(time.Millisecond)
		}
		told := h.EventsOf("Told")
		if len(told) > ownevents.EventsLimit || len(told) < ownevents.EventsLimit/2 || len(h.EventsOf("Started")) != 1 {
			t.Errorf("%d events of clients are left, and %v", len(told), h.EventsOf("Started"))
		}
		if _, err := client.Get(t.Context(), "e0", metav1.GetOptions{}); err == nil {
			t.Error("the oldest is still there")
		}
		list, err := client.List(t.Context(), metav1.ListOptions{FieldSelector: "source=picketd"})
		if err != nil || len(list.Items) == 0 {
			t.Fatalf("%+v, %v", list, err)
		}
		if _, err := client.Update(t.Context(), &list.Items[0], metav1.UpdateOptions{}); err != nil {
			t.Errorf("an update that changes nothing: %v", err)
		}
		list.Items[0].Message = "something else"
		if _, err := client.Update(t.Context(), &list.Items[0], metav1.UpdateOptions{}); err == nil {
			t.Error("a client changed an event of picketd's")
		}
		for _, event := range []*corev1.Event{{Source: corev1.EventSource{Component: "picketd"}}, {ReportingController: "picketd"}} {
			event.Name, event.InvolvedObject.Namespace = "forged", "default"
			if _, err := client.Create(t.Context(), event, metav1.CreateOptions{}); err == nil || !strings.Contains(err.Error(), "only picketd may report events as picketd") {
				t.Errorf("an event in picketd's name: %v", err)
			}
		}
		time.Sleep(2 * time.Hour)
		if told, own := h.EventsOf("Told"), h.EventsOf("Started"); len(told)+len(own) > 0 {
			t.Errorf("after two hours without news %d events of clients and %d of picketd's are left", len(told), len(own))
		}
	})
}
