package report

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
)

func TestConditionsOfDaemons(t *testing.T) {
	for condition, bad := range map[string]bool{
		"KernelDeadlock=True": true, "KernelDeadlock=False": false, "KernelDeadlock=Unknown": true, "InodePressure=True": true,
		"GPUHealthy=True": false, "GPUHealthy=False": true, "GPUHealthy=Unknown": true, "example.com/StorageReady=True": false,
		"NetworkUnavailable=False": false, "RuntimeUnhealthy=True": true, "DriverNotReady=False": false, "UpdatesAvailable=False": false,
	} {
		kind, status, _ := strings.Cut(condition, "=")
		s := Build(Input{Nodes: []corev1.Node{{
			ObjectMeta: metav1.ObjectMeta{Name: "host-01", Annotations: map[string]string{daemonset.AnnotationConditionReporters: "Other=a/b," + kind + "=ops/check"}},
			Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{
				{Type: corev1.NodeConditionType(kind), Status: corev1.ConditionStatus(status), Reason: "Why", Message: "two\n\alines"},
				{Type: corev1.NodeReady, Status: corev1.ConditionTrue},
			}},
		}}})
		if want := "ops/check reports " + condition + " (Why): two lines"; s.OK == bad || bad && s.Problems[0].Message != want || s.Hosts.Pressure > 0 {
			t.Errorf("%s: %+v", condition, s)
		}
	}
}
