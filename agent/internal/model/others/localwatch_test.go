package others

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// Two hosts of a large fleet can have pods with the same name. Each host shows its own.
func TestRemotePodDoesNotReplaceALocalPod(t *testing.T) {
	h := apitest.Start(t)
	f := newFleet(t, h.Cache, 1, 1)
	name := daemonset.PodName("agent-00", f.uid("host-0000", "agent-00"))
	h.Cache.Set(pods.Resource, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: corev1.PodSpec{NodeName: "host-01"}})
	shown(h.Cache, "", "")
	f.report("host-0000", f.daemonSets[0], func(s *daemonset.Status) { s.Restarts++ })
	h.Cache.Release(pods.Resource, 0)
	if own := shown(h.Cache, "", "spec.nodeName=host-01"); len(own) != 1 {
		t.Errorf("this host has %d pods", len(own))
	}
}

// Among 5,000 hosts, a list and a watch of this host's pods cost at most 2 MB and load no other pods. The watch continues while other
// clients load and release them.
func TestWatchOfLocalPodsInALargeFleet(t *testing.T) {
	h := apitest.Start(t)
	f := newFleet(t, h.Cache, 5000, 4)
	setPod := func(name, node string, phase corev1.PodPhase) {
		h.Cache.Set(pods.Resource, &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: corev1.PodSpec{NodeName: node}, Status: corev1.PodStatus{Phase: phase},
		})
	}
	setPod("own", "host-01", corev1.PodPending)
	setPod("bare", "host-0007", corev1.PodRunning)
	client := kubernetes.NewForConfigOrDie(h.Config(t, "shipper", apitest.Viewers)).CoreV1().Pods("")

	before := heap()
	options := metav1.ListOptions{FieldSelector: "spec.nodeName=host-01", TimeoutSeconds: new(int64(60))}
	list, err := client.List(t.Context(), options)
	if err != nil || len(list.Items) != 1 {
		t.Fatalf("listed %v, %v", list, err)
	}
	options.ResourceVersion = list.ResourceVersion
	w, err := client.Watch(t.Context(), options)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	expect := func(kind watch.EventType, name string) {
		t.Helper()
		e := <-w.ResultChan()
		if p, ok := e.Object.(*corev1.Pod); !ok || e.Type != kind || p.Name != name {
			t.Fatalf("got %s %v, want %s %s", e.Type, e.Object, kind, name)
		}
	}
	for _, host := range f.hosts {
		f.report(host, f.daemonSets[0], nil)
	}
	setPod("own", "host-01", corev1.PodRunning)
	expect(watch.Modified, "own")
	grown := heap() - before
	t.Logf("client and server use %.0f kB", grown/1e3)
	if cached := h.Cache.Len(pods.Resource); grown > 2e6 || cached != 2 {
		t.Fatalf("the heap has grown by %.0f bytes, and the cache holds %d pods", grown, cached)
	}
	if !h.Cache.Release(pods.Resource, time.Hour) {
		t.Error("the watch counts as a request for the pods of other hosts")
	}

	if all := shown(h.Cache, "", "spec.nodeName=host-0003"); len(all) != 4 {
		t.Errorf("another host has %d pods", len(all))
	}
	f.report("host-0003", f.daemonSets[0], func(s *daemonset.Status) { s.Restarts++ })
	setPod("second", "host-01", corev1.PodRunning)
	expect(watch.Added, "second")
	h.Cache.Release(pods.Resource, 0)
	h.Cache.Delete(pods.Resource, "default", "own")
	expect(watch.Deleted, "own")
	setPod("second", "host-0007", corev1.PodRunning) // a pod of another host takes the name
	expect(watch.Deleted, "second")

	w.Stop()
	if w, err = client.Watch(t.Context(), options); err != nil { // resumes from before the other pods were loaded
		t.Fatal(err)
	}
	defer w.Stop()
	expect(watch.Modified, "own")
	if left := shown(h.Cache, "", options.FieldSelector); len(left) != 0 {
		t.Errorf("this host still has %v", left)
	}
}
