package agent

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/runtime/runtimetest"
)

func containerIdentities(list ...*corev1.Pod) (text string) {
	for _, p := range list {
		for _, c := range pods.ContainerStatuses(p) {
			text += fmt.Sprintln(p.Name, c.Name, c.RestartCount, c.ContainerID, c.ImageID)
		}
	}
	return text
}

func TestListsHaveTheIDsOfRemoteContainers(t *testing.T) {
	withQuickFleet(t, 1, func(t *testing.T, f *quickFleet) {
		plain := f.hosts[1]
		registry := &runtimetest.Tags{}
		f.door.fake.UseTags(registry)
		plain.fake.UseTags(registry)
		f.door.edit(func(ds *appsv1.DaemonSet) {
			ds.Spec.Template.Spec.Containers = []corev1.Container{{Name: "first", Image: "busybox:2"}, {Name: "second", Image: "busybox:3"}}
		})
		for restarts := range 3 {
			plain.after(time.Minute)
			got, want := containerIdentities(f.door.pods()...), containerIdentities(plain.pods()...)
			if own := containerIdentities(plain.ownPod()); got != want || !strings.Contains(own, fmt.Sprint("second ", restarts, " containerd://")) {
				t.Errorf("the door lists\n%sand the plain host\n%s", got, want)
			}
			plain.crashContainer("second")
		}
		plain.quiet()
		f.containers = f.runningContainers()
	})
}

func TestEachFleetHasItsOwnID(t *testing.T) {
	idOf := func(h *fleetHost) types.UID {
		ns, _ := h.loop.Cache.Get(objects.Resources[manifest.KindNamespace], "", metav1.NamespaceSystem)
		return ns.GetUID()
	}
	var ids []types.UID
	for range 2 {
		withQuickFleet(t, 1, func(t *testing.T, f *quickFleet) {
			id := idOf(f.door)
			f.door.apply("{apiVersion: v1, kind: Namespace, metadata: {name: kube-system, labels: {a: b}}}")
			f.door.restartAfter(func() error { return nil })
			f.door.after(time.Minute)
			if ids = append(ids, id); idOf(f.door) != id || idOf(f.hosts[1]) != id {
				t.Errorf("the ID was %s, and is %s and %s", id, idOf(f.door), idOf(f.hosts[1]))
			}
		})
	}
	if ids[0] == ids[1] {
		t.Errorf("two fleets have the ID %s", ids[0])
	}
}

func TestClientsDoNotSeeTheRestartOfAnAgent(t *testing.T) {
	withLeasePods(t, 1, "get", func(t *testing.T, f *testFleet) {
		h, other := f.hosts[1], f.hosts[2]
		f.hosts[0].apply(`{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: view},
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}, subjects: [{kind: ServiceAccount, namespace: default, name: default}]}`)
		f.hosts[0].apply(serviceOf("web", "selector: {app: web}"))
		h.after(time.Minute)
		for _, outage := range []time.Duration{0, 20 * time.Second} {
			h.kill()
			if time.Sleep(outage); other.readyEndpoints() != 3 {
				t.Errorf("after %s without an agent, %d endpoints are ready", outage, other.readyEndpoints())
			}
			h.boot()
			list, err := h.podClient().CoreV1().Pods("").List(t.Context(), metav1.ListOptions{})
			f.must(err)
			ready := slices.DeleteFunc(list.Items, func(p corev1.Pod) bool {
				return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Status != corev1.ConditionTrue })
			})
			if len(ready) != 3 || h.nodeReady(other.cfg.Node.Name) != corev1.ConditionTrue || !h.webReady(3, 3) {
				t.Errorf("after %s, the first list has %d ready pods\n%s", outage, len(ready), f.report())
			}
			for range 100 {
				if time.Sleep(50 * time.Millisecond); other.readyEndpoints() != 3 {
					t.Fatalf("after the restart, %d endpoints are ready", other.readyEndpoints())
				}
			}
		}
	})
}

func TestPlainHostsFollowThePullSecretsOfAnAccount(t *testing.T) {
	withQuickFleet(t, 1, func(t *testing.T, f *quickFleet) {
		const account = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: default}, imagePullSecrets: [%s]}"
		plain := f.hosts[1]
		f.door.apply(fmt.Sprintf(account, "{name: unused}"))
		f.within(time.Minute, "the plain host has the Secret", func() bool { return plain.hasSecret("unused") })
		f.door.apply(fmt.Sprintf(account, ""))
		f.within(15*time.Minute, "the plain host has dropped the Secret", func() bool { return !plain.hasSecret("unused") })
	})
}

func TestOtherHostsKeepThePodsOfAnAgentThatStartsSlowly(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.runWeb(2)
		other, h := f.hosts[0], f.hosts[1]
		h.kill()
		h.fake.SetDown(true)
		h.boot()
		if h.after(2 * time.Second); len(other.pods()) != 2 {
			t.Errorf("before the agent has adopted its containers, the other host lists %d pods", len(other.pods()))
		}
		f.within(cluster.SyncTimeout, "a host without containerd withdraws its status", func() bool { return len(other.pods()) == 1 })
	})
}
