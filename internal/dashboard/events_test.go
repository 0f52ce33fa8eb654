//go:build realhost

package dashboard_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api/apitest"
)

// The name of an event has the time of its first occurrence, which orders the events of one second.
func TestEventsAreNewestFirstWithCounts(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	s := simulate(t, 3, 1, []string{"web"})
	for _, e := range []struct {
		name, reason string
		age          time.Duration
		count        int32
	}{
		{"web.01", "Repeated", 5 * time.Second, 12},
		{"web.02", "Oldest", time.Minute, 1},
		{"web.03", "Earlier", 30 * time.Second, 1},
		{"web.04", "Later", 30 * time.Second, 0},
	} {
		s.Cache.Set(apitest.Events, &corev1.Event{
			ObjectMeta:     metav1.ObjectMeta{Namespace: "default", Name: e.name},
			InvolvedObject: corev1.ObjectReference{Kind: "DaemonSet", Namespace: "default", Name: "web"},
			Type:           corev1.EventTypeNormal, Reason: e.reason, Count: e.count, LastTimestamp: metav1.NewTime(now.Add(-e.age)),
		})
	}

	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.setClock(now)
	b.look("#/daemonset/default/web")
	b.hasText(`tbody [data-column="Reason"]`, "Repeated|Later|Earlier|Oldest")
	b.hasText(`td[data-column="Count"]`, "12|1|1|1")
	b.hasText(`td[data-column="Last Seen"]`, "5s|30s|30s|60s")
}
