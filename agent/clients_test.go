package agent_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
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
	agenttest.WithQuickFleet(t, 1, func(t *testing.T, f *agenttest.QuickFleet) {
		plain := f.Hosts[1]
		registry := &runtimetest.Tags{}
		f.Door.Fake.UseTags(registry)
		plain.Fake.UseTags(registry)
		f.Door.Edit(func(ds *appsv1.DaemonSet) {
			ds.Spec.Template.Spec.Containers = []corev1.Container{{Name: "first", Image: "busybox:2"}, {Name: "second", Image: "busybox:3"}}
		})
		for restarts := range 3 {
			plain.After(time.Minute)
			got, want := containerIdentities(f.Door.Pods()...), containerIdentities(plain.Pods()...)
			if own := containerIdentities(plain.OwnPod()); got != want || !strings.Contains(own, fmt.Sprint("second ", restarts, " containerd://")) {
				t.Errorf("the door lists\n%sand the plain host\n%s", got, want)
			}
			plain.CrashContainer("second")
		}
		plain.Quiet()
		f.Containers = f.RunningContainers()
	})
}

func TestEachFleetHasItsOwnID(t *testing.T) {
	idOf := func(h *agenttest.FleetHost) types.UID {
		ns, _ := h.Loop.Cache.Get(objects.Resources[manifest.KindNamespace], "", metav1.NamespaceSystem)
		return ns.GetUID()
	}
	var ids []types.UID
	for range 2 {
		agenttest.WithQuickFleet(t, 1, func(t *testing.T, f *agenttest.QuickFleet) {
			id := idOf(f.Door)
			f.Door.Apply("{apiVersion: v1, kind: Namespace, metadata: {name: kube-system, labels: {a: b}}}")
			f.Door.RestartAfter(func() error { return nil })
			f.Door.After(time.Minute)
			if ids = append(ids, id); idOf(f.Door) != id || idOf(f.Hosts[1]) != id {
				t.Errorf("the ID was %s, and is %s and %s", id, idOf(f.Door), idOf(f.Hosts[1]))
			}
		})
	}
	if ids[0] == ids[1] {
		t.Errorf("two fleets have the ID %s", ids[0])
	}
}

func TestClientsDoNotSeeTheRestartOfAnAgent(t *testing.T) {
	agenttest.WithLeasePods(t, 1, "get", func(t *testing.T, f *agenttest.Fleet) {
		h, other := f.Hosts[1], f.Hosts[2]
		f.Hosts[0].Apply(`{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: view},
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}, subjects: [{kind: ServiceAccount, namespace: default, name: default}]}`)
		f.Hosts[0].Apply(agenttest.ServiceOf("web", "selector: {app: web}"))
		h.After(time.Minute)
		for _, outage := range []time.Duration{0, 20 * time.Second} {
			h.Kill()
			if time.Sleep(outage); other.ReadyEndpoints() != 3 {
				t.Errorf("after %s without an agent, %d endpoints are ready", outage, other.ReadyEndpoints())
			}
			h.Boot()
			list, err := h.PodClient().CoreV1().Pods("").List(t.Context(), metav1.ListOptions{})
			f.Must(err)
			ready := slices.DeleteFunc(list.Items, func(p corev1.Pod) bool {
				return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Status != corev1.ConditionTrue })
			})
			if len(ready) != 3 || h.NodeReady(other.Config.Node.Name) != corev1.ConditionTrue || !h.WebReady(3, 3) {
				t.Errorf("after %s, the first list has %d ready pods\n%s", outage, len(ready), f.Report())
			}
			for range 100 {
				if time.Sleep(50 * time.Millisecond); other.ReadyEndpoints() != 3 {
					t.Fatalf("after the restart, %d endpoints are ready", other.ReadyEndpoints())
				}
			}
		}
	})
}

func TestPlainHostsFollowThePullSecretsOfAnAccount(t *testing.T) {
	agenttest.WithQuickFleet(t, 1, func(t *testing.T, f *agenttest.QuickFleet) {
		const account = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: default}, imagePullSecrets: [%s]}"
		plain := f.Hosts[1]
		f.Door.Apply(fmt.Sprintf(account, "{name: unused}"))
		f.Within(time.Minute, "the plain host has the Secret", func() bool { return plain.HasSecret("unused") })
		f.Door.Apply(fmt.Sprintf(account, ""))
		f.Within(15*time.Minute, "the plain host has dropped the Secret", func() bool { return !plain.HasSecret("unused") })
	})
}

func TestOtherHostsKeepThePodsOfAnAgentThatStartsSlowly(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(2)
		other, h := f.Hosts[0], f.Hosts[1]
		h.Kill()
		h.Fake.SetDown(true)
		h.Boot()
		if h.After(2 * time.Second); len(other.Pods()) != 2 {
			t.Errorf("before the agent has adopted its containers, the other host lists %d pods", len(other.Pods()))
		}
		f.Within(cluster.SyncTimeout, "a host without containerd withdraws its status", func() bool { return len(other.Pods()) == 1 })
	})
}
