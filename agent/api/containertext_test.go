package api_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api/apitest"
)

func TestPodsNeedTheRightToLogsForTextFromContainers(t *testing.T) {
	const marker = "MARKER"
	h := apitest.Start(t, new(podTokens).configure)
	pod := podOn("host-01", "web-1")
	pod.Status.Message = "readiness probe failed: container main: " + marker
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{
		Name: "main", LastTerminationState: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Message: marker}},
	}}
	h.Cache.Set(apitest.Pods, pod)
	h.Cache.Set(corev1.Resource("events"), &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web-1.1"}, Message: "Liveness probe failed: " + marker,
		InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: "default", Name: "web-1"},
	})
	bindShipper(h, "reader")
	c := podClient(t, h, h.ServePods(t), "pod-1")

	for _, mayReadLogs := range []bool{false, true} {
		rule := rbacv1.PolicyRule{APIGroups: []string{"*"}, Resources: []string{"pods", "events"}, Verbs: []string{"get", "list"}}
		if mayReadLogs {
			rule.Resources = append(rule.Resources, "pods/log")
		}
		h.Cache.Set(rbacv1.Resource("clusterroles"), &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: "reader"}, Rules: []rbacv1.PolicyRule{rule}})
		for _, path := range []string{"/api/v1/pods", "/api/v1/namespaces/default/pods/web-1", "/api/v1/events", "/apis/events.k8s.io/v1/events"} {
			body := c.do("GET", path, "", "").body
			if !strings.Contains(body, "probe failed") || strings.Contains(body, marker) != mayReadLogs {
				t.Errorf("%s, with the right to logs %t: %s", path, mayReadLogs, body)
			}
		}
	}
}
