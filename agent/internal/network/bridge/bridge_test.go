package bridge

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func TestDescribeOutdated(t *testing.T) {
	var (
		own  []*corev1.Pod
		uids []string
	)
	for i := range 9 {
		name := fmt.Sprint("web-", i)
		own, uids = append(own, &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name)},
			Status:     corev1.PodStatus{Phase: corev1.PodRunning, PodIP: fmt.Sprint("10.88.0.", i+2)},
		}), append(uids, name)
	}
	own[0].DeletionTimestamp, own[1].Status.Phase = &metav1.Time{}, corev1.PodSucceeded
	if got := DescribeOutdated(own, []string{"web-0", "web-1", "prepared"}); got != "" {
		t.Errorf("no running pod is outdated, but got %q", got)
	}
	got := DescribeOutdated(own, uids[:8])
	for _, want := range []string{": shop/web-2 (10.88.0.4), ", "shop/web-6 (10.88.0.8) and 1 more", "picket delete pod -n shop web-2"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q lacks %q", got, want)
		}
	}
}
