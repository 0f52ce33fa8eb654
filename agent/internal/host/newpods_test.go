package host

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/apimachinery/pkg/watch"
	corev1apply "k8s.io/client-go/applyconfigurations/core/v1"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/pki"
)

func unplacedPod(name string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
		HostNetwork: true, Containers: []corev1.Container{{Name: "main", Image: "busybox:1"}},
	}}
}

func podClient(f *agenttest.Fleet, h *agenttest.FleetHost) corev1client.PodInterface {
	return f.Client(h, pki.Admin).CoreV1().Pods("default")
}

func mustCreatePod(f *agenttest.Fleet, c corev1client.PodInterface, p *corev1.Pod) *corev1.Pod {
	f.T.Helper()
	created, err := c.Create(f.T.Context(), p, metav1.CreateOptions{})
	if err != nil {
		f.T.Fatal(err)
	}
	return created
}

func runningContainers(f *agenttest.Fleet) (n int) {
	for _, h := range f.Hosts {
		n += len(h.Running())
	}
	return n
}

func TestPodsWithoutNodeNameAreSpreadAndRunOnce(t *testing.T) {
	agenttest.WithClients(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		first, second, used := podClient(f, f.Hosts[0]), podClient(f, f.Hosts[1]), map[string]bool{}
		for i := range 12 {
			p := unplacedPod(fmt.Sprint("p", i))
			dry, err := second.Create(t.Context(), p, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
			created := mustCreatePod(f, first, p)
			if err != nil || dry.Spec.NodeName != created.Spec.NodeName {
				t.Fatalf("the dry run selected %q, and the request %q: %v", dry.Spec.NodeName, created.Spec.NodeName, err)
			}
			if !slices.ContainsFunc(created.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodScheduled }) {
				t.Errorf("the response lacks PodScheduled: %+v", created.Status)
			}
			used[created.Spec.NodeName] = true
			p.Spec.NodeName = f.Hosts[i%3].Config.Node.Name
			if _, err := second.Create(t.Context(), p, metav1.CreateOptions{}); !apierrors.IsAlreadyExists(err) {
				t.Errorf("the same name through another door: %v", err)
			}
		}
		f.Within(time.Minute, "each pod runs once", func() bool { return runningContainers(f) == 12 })
		if len(used) != 3 {
			t.Errorf("the pods run only on %v", used)
		}
	})
}

func TestPodThatFitsNoHost(t *testing.T) {
	agenttest.WithClients(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		c := podClient(f, f.Hosts[0])
		withPort := func(name string) *corev1.Pod {
			p := unplacedPod(name)
			p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80}}
			return p
		}
		for host, spec := range map[string]corev1.NodeSpec{
			"host-01": {Unschedulable: true},
			"host-02": {Taints: []corev1.Taint{{Key: "gpu", Value: "yes", Effect: corev1.TaintEffectNoSchedule}}},
		} {
			if err := f.Hosts[0].ChangeNodeOf(host, func(n *corev1.Node) { n.Spec = spec }); err != nil {
				t.Fatal(err)
			}
		}
		if on := mustCreatePod(f, c, withPort("first")).Spec.NodeName; on != "host-03" {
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
		if on := mustCreatePod(f, c, tolerant).Spec.NodeName; on != "host-02" {
			t.Errorf("the pod with the toleration runs on %s", on)
		}
	})
}

func TestUnansweredPodStaysWithItsHost(t *testing.T) {
	agenttest.WithClients(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		c, p := podClient(f, f.Hosts[0]), unplacedPod("lost")
		p.Spec.NodeName = "host-03"
		f.Net.Partition([]string{"host-01", "host-02"}, []string{"host-03"})
		if _, err := c.Create(t.Context(), p, metav1.CreateOptions{}); err == nil || !strings.Contains(err.Error(), "repeat the request with the name lost and nodeName host-03") {
			t.Fatal(err)
		}
		f.Within(time.Minute, "host-03 is unreachable", func() bool { return f.Hosts[0].NodeReady("host-03") != corev1.ConditionTrue })
		p.Spec.NodeName = ""
		if _, err := c.Create(t.Context(), p, metav1.CreateOptions{}); err == nil || !strings.Contains(err.Error(), "is on host-03") {
			t.Fatalf("the repeated request: %v", err)
		}
		f.Net.Heal()
		f.Within(5*time.Minute, "all are ready", f.AllReady)
		if _, err := c.Create(t.Context(), p, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
			t.Fatal(err)
		}
		f.Within(time.Minute, "the pod runs on host-03", func() bool { return len(f.Hosts[2].Running()) == 1 && runningContainers(f) == 1 })
	})
}

func TestApplyPodWithoutNodeName(t *testing.T) {
	agenttest.WithClients(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		if err := f.Hosts[0].ChangeNodeOf("host-01", func(n *corev1.Node) { n.Spec.Unschedulable = true }); err != nil {
			t.Fatal(err)
		}
		spec := corev1apply.PodSpec().WithHostNetwork(true).WithContainers(corev1apply.Container().WithName("main").WithImage("busybox:1"))
		for i, version := range []string{"1", "1", "2"} {
			wanted := corev1apply.Pod("applied", "default").WithLabels(map[string]string{"version": version}).WithSpec(spec)
			p, err := podClient(f, f.Hosts[0]).Apply(t.Context(), wanted, metav1.ApplyOptions{FieldManager: "test", Force: i == 0})
			if err != nil || p.Spec.NodeName != "host-02" || p.Labels["version"] != version {
				t.Fatalf("apply %d: %+v, %v", i+1, p, err)
			}
		}
	})
}

// The pod's host is a plain host, and each request follows the previous one immediately.
func TestPodSeesWhatTheDoorHasConfirmed(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		plain := f.Add("plain", false)
		f.Within(time.Minute, "all are ready", f.AllReady)
		ctx, c := t.Context(), f.Client(f.Hosts[0], pki.Admin).CoreV1()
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
			must(f.Client(f.Hosts[i%2], pki.Admin).CoreV1().Secrets(name).Create(ctx, &corev1.Secret{ObjectMeta: meta, Data: map[string][]byte{"KEY": []byte(name)}}, metav1.CreateOptions{}))
			must(nil, f.Hosts[i%2].ChangeNodeOf("plain", func(n *corev1.Node) { n.Labels["round"] = name }))
			door := f.Client(f.Hosts[i%2], pki.Admin).CoreV1().Pods(name)
			created := mustCreatePod(f, door, p)
			f.Within(5*time.Second, "the pod runs", func() bool {
				o, ok := f.Hosts[i%2].Loop.Cache.Get(pods.Resource, name, name)
				return ok && agent.PodReady(o.(*corev1.Pod))
			})
			if env := plain.Fake.Config(plain.Running()[0].ID).Env; !slices.Contains(env, "KEY="+name) {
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
	ready := agent.PodReady(created)
	for e := range w.ResultChan() {
		p, ok := e.Object.(*corev1.Pod)
		if !ok {
			t.Fatalf("%+v", e.Object)
		}
		if ready = ready || agent.PodReady(p); e.Type == watch.Deleted {
			if !ready || p.DeletionTimestamp == nil {
				t.Errorf("seen ready: %v; deletionTimestamp: %v", ready, p.DeletionTimestamp)
			}
			return
		}
	}
	t.Error("the watch has not shown the deletion")
}

func TestPodOnAPlainHostGetsALaterSecret(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		plain, p := f.Add("plain", false), unplacedPod("early")
		f.Within(time.Minute, "all are ready", f.AllReady)
		p.Spec.NodeName = "plain"
		p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "login"}}}}
		mustCreatePod(f, podClient(f, f.Hosts[0]), p)
		f.Hosts[0].Apply(agenttest.LoginOf)
		f.Within(5*time.Second, "the pod runs", func() bool { return len(plain.Running()) == 1 })
	})
}

func TestUnreportedPodStaysWithItsHost(t *testing.T) {
	agenttest.WithClients(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		c, p := podClient(f, f.Hosts[0]), unplacedPod("unreported")
		f.PeersRefused.Store(true)
		p.Spec.NodeName = "host-03"
		mustCreatePod(f, c, p)
		p.Spec.NodeName = "host-02"
		_, err := podClient(f, f.Hosts[1]).Create(t.Context(), p, metav1.CreateOptions{})
		if !apierrors.IsAlreadyExists(err) || !strings.Contains(err.Error(), "according to the host host-03") {
			t.Errorf("through another door: %v", err)
		}
		p.Spec.NodeName = ""
		if _, err := c.Create(t.Context(), p, metav1.CreateOptions{}); !apierrors.IsAlreadyExists(err) {
			t.Errorf("the second request: %v", err)
		}
		f.Net.Partition([]string{"host-01", "host-02"}, []string{"host-03"})
		f.Within(time.Minute, "host-03 is unreachable", func() bool { return f.Hosts[0].NodeReady("host-03") != corev1.ConditionTrue })
		if _, err := c.Create(t.Context(), p, metav1.CreateOptions{}); err == nil || !strings.Contains(err.Error(), "is on host-03") {
			t.Errorf("the third request: %v", err)
		}
		f.PeersRefused.Store(false)
		f.Net.Heal()
		f.Within(5*time.Minute, "all are ready", f.AllReady)
	})
}

func TestDeletingADaemonPodDoesNotWaitForReplication(t *testing.T) {
	agenttest.WithClients(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.Hosts[0].Apply(`apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec: {selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: busybox}]}}}`)
		f.Hosts[0].After(time.Minute)
		c, name := podClient(f, f.Hosts[0]), podOf(f.Hosts[1].Host, "web").Name
		f.Must(c.Delete(t.Context(), name, metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}})) // opens the connections
		f.PeersRefused.Store(true)
		began := time.Now()
		f.Must(c.Delete(t.Context(), name, metav1.DeleteOptions{}))
		if waited := time.Since(began); waited > time.Second {
			t.Errorf("the request waited for %s of virtual time", waited)
		}
	})
}

func TestPodsWithGenerateName(t *testing.T) {
	agenttest.WithClients(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		p := unplacedPod("")
		p.GenerateName = "job-"
		for i := range 6 {
			if created := mustCreatePod(f, podClient(f, f.Hosts[i%3]), p); !strings.HasPrefix(created.Name, "job-") || created.Spec.NodeName == "" {
				t.Errorf("created %q on %q", created.Name, created.Spec.NodeName)
			}
		}
		f.Within(time.Minute, "each pod runs once", func() bool { return runningContainers(f) == 6 })
	})
}

// The requests are those of kubectl apply: a creation, and then three-way patches.
func TestClientSideApplyOfPodWithoutNodeName(t *testing.T) {
	agenttest.WithClients(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.Must(f.Hosts[0].ChangeNodeOf("host-01", func(n *corev1.Node) { n.Spec.Unschedulable = true }))
		encode := func(p *corev1.Pod) []byte {
			b, err := json.Marshal(p)
			f.Must(err)
			return b
		}
		annotated := func(version string) *corev1.Pod {
			p := unplacedPod("applied")
			p.Labels = map[string]string{"version": version}
			p.Annotations = map[string]string{corev1.LastAppliedConfigAnnotation: string(encode(p))}
			return p
		}
		schema, err := strategicpatch.NewPatchMetaFromStruct(corev1.Pod{})
		f.Must(err)
		c := podClient(f, f.Hosts[0])
		created := mustCreatePod(f, c, annotated("1"))
		for _, version := range []string{"1", "2", "2"} {
			p, err := c.Get(t.Context(), "applied", metav1.GetOptions{})
			f.Must(err)
			last := []byte(p.Annotations[corev1.LastAppliedConfigAnnotation])
			patch, err := strategicpatch.CreateThreeWayMergePatch(last, encode(annotated(version)), encode(p), schema, true)
			f.Must(err)
			p, err = c.Patch(t.Context(), "applied", types.StrategicMergePatchType, patch, metav1.PatchOptions{})
			if err != nil || p.UID != created.UID || p.Spec.NodeName != "host-02" || p.Labels["version"] != version {
				t.Fatalf("patch %s: %+v, %v", patch, p, err)
			}
		}
	})
}

func TestRemotePodGetsAVoucherUnlessDryRunAndEachWarningOnce(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		f.Add("plain", false)
		f.Within(time.Minute, "all are ready", f.AllReady)
		f.Hosts[0].Apply(agenttest.LoginOf)
		p := unplacedPod("warned")
		p.Spec.NodeName, p.Spec.SchedulerName = "plain", "other"
		p.Spec.Affinity = &corev1.Affinity{PodAffinity: &corev1.PodAffinity{
			RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{TopologyKey: "zone"}},
		}}
		p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "login"}}
		create := func(query string) (vouched bool, warnings []string) {
			request := f.Client(f.Hosts[0], pki.Admin).CoreV1().RESTClient().Post().Namespace("default").Resource("pods").Body(p)
			if query != "" {
				request.Param("dryRun", query)
			}
			var created corev1.Pod
			result := request.Do(t.Context())
			f.Must(result.Into(&created))
			for _, w := range result.Warnings() {
				warnings = append(warnings, w.Text)
			}
			return created.Annotations["picket.io/voucher"] != "", warnings
		}
		if vouched, _ := create(metav1.DryRunAll); vouched {
			t.Error("the dry run has a voucher")
		}
		vouched, remote := create("")
		p.Name, p.Spec.NodeName = "local", "host-01"
		if _, local := create(""); !vouched || len(local) == 0 || !slices.Equal(local, remote) {
			t.Errorf("vouched: %v; warnings: %q, want %q", vouched, remote, local)
		}
	})
}

func TestRuntimeClassThroughAnotherDoor(t *testing.T) {
	agenttest.WithClients(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, two, p := f.Hosts[0], f.Hosts[1], unplacedPod("first")
		classes, created := f.Client(two, pki.Admin).NodeV1().RuntimeClasses(), make(chan error, 1)
		time.AfterFunc(100*time.Millisecond, func() {
			_, err := classes.Create(t.Context(), &nodev1.RuntimeClass{ObjectMeta: metav1.ObjectMeta{Name: "gpu"}, Handler: "nvidia"}, metav1.CreateOptions{})
			created <- err
		})
		p.Spec.NodeName, p.Spec.RuntimeClassName = "host-02", new("gpu")
		mustCreatePod(f, podClient(f, one), p)
		f.Must(<-created)
	})
}

func TestPodWaitsOnlyForWhatItUses(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h, p := f.Hosts[0], unplacedPod("p")
		h.Apply("apiVersion: v1\nkind: Namespace\nmetadata: {name: team}")
		for _, kind := range []string{"ConfigMap", "Secret", "ServiceAccount"} {
			for _, name := range []string{"used", "unrelated"} {
				h.Apply(fmt.Sprintf("apiVersion: v1\nkind: %s\nmetadata: {namespace: team, name: %s}", kind, name))
			}
		}
		h.Apply("apiVersion: v1\nkind: Service\nmetadata: {namespace: team, name: db}\nspec: {ports: [{port: 80}]}")
		used := corev1.LocalObjectReference{Name: "used"}
		p.Namespace, p.Spec.ServiceAccountName, p.Spec.ImagePullSecrets = "team", "used", []corev1.LocalObjectReference{used}
		p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: used}}}
		for _, links := range []bool{true, false} {
			p.Spec.EnableServiceLinks = &links
			got := strings.Join(fleet.PodHosts{Fleet: h.Loop.Fleet}.RecentWrites(p), "\n")
			if strings.Count(got, "used") != 3 || !strings.Contains(got, "Namespace") || strings.Contains(got, "unrelated") || strings.Contains(got, "db") != links {
				t.Errorf("with enableServiceLinks %v:\n%s", links, got)
			}
		}
	})
}
