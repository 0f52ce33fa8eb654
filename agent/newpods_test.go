package agent

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	corev1apply "k8s.io/client-go/applyconfigurations/core/v1"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/cluster/pki"
)

func unplacedPod(name string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
		HostNetwork: true, Containers: []corev1.Container{{Name: "main", Image: "busybox:1"}},
	}}
}

func (f *testFleet) podClient(h *fleetHost) corev1client.PodInterface {
	return f.client(h, pki.Admin).CoreV1().Pods("default")
}

func (f *testFleet) mustCreatePod(c corev1client.PodInterface, p *corev1.Pod) *corev1.Pod {
	f.t.Helper()
	created, err := c.Create(f.t.Context(), p, metav1.CreateOptions{})
	if err != nil {
		f.t.Fatal(err)
	}
	return created
}

func (f *testFleet) runningContainers() (n int) {
	for _, h := range f.hosts {
		n += len(h.running())
	}
	return n
}

func TestPodsWithoutNodeNameAreSpreadAndRunOnce(t *testing.T) {
	withClients(t, 3, func(t *testing.T, f *testFleet) {
		first, second, used := f.podClient(f.hosts[0]), f.podClient(f.hosts[1]), map[string]bool{}
		for i := range 12 {
			p := unplacedPod(fmt.Sprint("p", i))
			dry, err := second.Create(t.Context(), p, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
			created := f.mustCreatePod(first, p)
			if err != nil || dry.Spec.NodeName != created.Spec.NodeName {
				t.Fatalf("the dry run selected %q, and the request %q: %v", dry.Spec.NodeName, created.Spec.NodeName, err)
			}
			if !slices.ContainsFunc(created.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodScheduled }) {
				t.Errorf("the response lacks PodScheduled: %+v", created.Status)
			}
			used[created.Spec.NodeName] = true
			p.Spec.NodeName = f.hosts[i%3].cfg.Node.Name
			if _, err := second.Create(t.Context(), p, metav1.CreateOptions{}); !apierrors.IsAlreadyExists(err) {
				t.Errorf("the same name through another door: %v", err)
			}
		}
		f.within(time.Minute, "each pod runs once", func() bool { return f.runningContainers() == 12 })
		if len(used) != 3 {
			t.Errorf("the pods run only on %v", used)
		}
	})
}

func TestPodThatFitsNoHost(t *testing.T) {
	withClients(t, 3, func(t *testing.T, f *testFleet) {
		c := f.podClient(f.hosts[0])
		withPort := func(name string) *corev1.Pod {
			p := unplacedPod(name)
			p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80}}
			return p
		}
		for host, spec := range map[string]corev1.NodeSpec{
			"host-01": {Unschedulable: true},
			"host-02": {Taints: []corev1.Taint{{Key: "gpu", Value: "yes", Effect: corev1.TaintEffectNoSchedule}}},
		} {
			if err := f.hosts[0].changeNodeOf(host, func(n *corev1.Node) { n.Spec = spec }); err != nil {
				t.Fatal(err)
			}
		}
		if on := f.mustCreatePod(c, withPort("first")).Spec.NodeName; on != "host-03" {
			t.Errorf("the pod runs on %s", on)
		}
		large, selective := unplacedPod("large"), unplacedPod("selective")
		large.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("1Pi")}
		selective.Spec.NodeSelector = map[string]string{"disktype": "tape"}
		for p, want := range map[*corev1.Pod]string{
			withPort("second"): "0/3 nodes are available: 1 node(s) didn't have free ports for the requested pod ports, " +
				"1 node(s) had untolerated taint {gpu: yes}, 1 node(s) were unschedulable",
			large:     "1 Insufficient memory",
			selective: "3 node(s) didn't match Pod's node affinity/selector",
		} {
			if _, err := c.Create(t.Context(), p, metav1.CreateOptions{}); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v\nwant %s", p.Name, err, want)
			}
		}
		tolerant := withPort("tolerant")
		tolerant.Spec.Tolerations = []corev1.Toleration{{Key: "gpu", Operator: corev1.TolerationOpExists}}
		if on := f.mustCreatePod(c, tolerant).Spec.NodeName; on != "host-02" {
			t.Errorf("the pod with the toleration runs on %s", on)
		}
	})
}

func TestUnansweredPodStaysWithItsHost(t *testing.T) {
	withClients(t, 3, func(t *testing.T, f *testFleet) {
		c, p := f.podClient(f.hosts[0]), unplacedPod("lost")
		p.Spec.NodeName = "host-03"
		f.net.Partition([]string{"host-01", "host-02"}, []string{"host-03"})
		if _, err := c.Create(t.Context(), p, metav1.CreateOptions{}); err == nil || !strings.Contains(err.Error(), "may or may not") {
			t.Fatal(err)
		}
		f.within(time.Minute, "host-03 is unreachable", func() bool { return f.hosts[0].nodeReady("host-03") != corev1.ConditionTrue })
		p.Spec.NodeName = ""
		if _, err := c.Create(t.Context(), p, metav1.CreateOptions{}); err == nil || !strings.Contains(err.Error(), "is on host-03") {
			t.Fatalf("the repeated request: %v", err)
		}
		f.net.Heal()
		f.within(5*time.Minute, "all are ready", f.allReady)
		if _, err := c.Create(t.Context(), p, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
			t.Fatal(err)
		}
		f.within(time.Minute, "the pod runs on host-03", func() bool { return len(f.hosts[2].running()) == 1 && f.runningContainers() == 1 })
	})
}

func TestApplyPodWithoutNodeName(t *testing.T) {
	withClients(t, 2, func(t *testing.T, f *testFleet) {
		if err := f.hosts[0].changeNodeOf("host-01", func(n *corev1.Node) { n.Spec.Unschedulable = true }); err != nil {
			t.Fatal(err)
		}
		spec := corev1apply.PodSpec().WithHostNetwork(true).WithContainers(corev1apply.Container().WithName("main").WithImage("busybox:1"))
		for i, version := range []string{"1", "1", "2"} {
			wanted := corev1apply.Pod("applied", "default").WithLabels(map[string]string{"version": version}).WithSpec(spec)
			p, err := f.podClient(f.hosts[0]).Apply(t.Context(), wanted, metav1.ApplyOptions{FieldManager: "test", Force: i == 0})
			if err != nil || p.Spec.NodeName != "host-02" || p.Labels["version"] != version {
				t.Fatalf("apply %d: %+v, %v", i+1, p, err)
			}
		}
	})
}

// The pod's host is a plain host, and each request follows the previous one immediately.
func TestPodSeesWhatTheDoorHasConfirmed(t *testing.T) {
	withGuardedFleet(t, 2, func(t *testing.T, f *testFleet) {
		plain := f.add("plain", false)
		f.within(time.Minute, "all are ready", f.allReady)
		ctx, c := t.Context(), f.client(f.hosts[0], pki.Admin).CoreV1()
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		for i := range 5 {
			name := fmt.Sprint("n", i)
			meta, p := metav1.ObjectMeta{Name: name}, unplacedPod(name)
			p.Spec.NodeSelector = map[string]string{"round": name}
			p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{
				LocalObjectReference: corev1.LocalObjectReference{Name: name}, Optional: new(true),
			}}}
			must(c.Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: meta}, metav1.CreateOptions{}))
			must(f.client(f.hosts[i%2], pki.Admin).CoreV1().Secrets(name).Create(ctx, &corev1.Secret{ObjectMeta: meta, Data: map[string][]byte{"KEY": []byte(name)}}, metav1.CreateOptions{}))
			must(nil, f.hosts[i%2].changeNodeOf("plain", func(n *corev1.Node) { n.Labels["round"] = name }))
			door := f.client(f.hosts[i%2], pki.Admin).CoreV1().Pods(name)
			created := f.mustCreatePod(door, p)
			f.within(5*time.Second, "the pod runs", func() bool {
				o, ok := f.hosts[i%2].loop.Cache.Get(pods.Resource, name, name)
				return ok && podReady(o.(*corev1.Pod))
			})
			if env := plain.fake.Config(plain.running()[0].ID).Env; !slices.Contains(env, "KEY="+name) {
				t.Errorf("the container lacks the optional variable: %q", env)
			}
			must(nil, door.Delete(ctx, name, metav1.DeleteOptions{}))
			if list, err := door.List(ctx, metav1.ListOptions{}); err != nil || len(list.Items) > 0 && list.Items[0].DeletionTimestamp == nil {
				t.Errorf("the list after the deletion: %+v, %v", list, err)
			}
			expectReadyThenDeleted(t, door, created)
		}
	})
}

func expectReadyThenDeleted(t *testing.T, c corev1client.PodInterface, created *corev1.Pod) {
	t.Helper()
	w, err := c.Watch(t.Context(), metav1.ListOptions{ResourceVersion: created.ResourceVersion, TimeoutSeconds: new(int64(60))})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	ready := podReady(created)
	for e := range w.ResultChan() {
		p, ok := e.Object.(*corev1.Pod)
		if !ok {
			t.Fatalf("%+v", e.Object)
		}
		if ready = ready || podReady(p); e.Type == watch.Deleted {
			if !ready || p.DeletionTimestamp == nil {
				t.Errorf("seen ready: %v; deletionTimestamp: %v", ready, p.DeletionTimestamp)
			}
			return
		}
	}
	t.Error("the watch has not shown the deletion")
}

func TestPodOnAPlainHostGetsALaterSecret(t *testing.T) {
	withGuardedFleet(t, 1, func(t *testing.T, f *testFleet) {
		plain, p := f.add("plain", false), unplacedPod("early")
		f.within(time.Minute, "all are ready", f.allReady)
		p.Spec.NodeName = "plain"
		p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "login"}}}}
		f.mustCreatePod(f.podClient(f.hosts[0]), p)
		f.hosts[0].apply(loginOf)
		f.within(5*time.Second, "the pod runs", func() bool { return len(plain.running()) == 1 })
	})
}
