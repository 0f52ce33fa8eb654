package api

import (
	"bytes"
	"log/slog"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestFloodingPodIsThrottledAlone(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		var log bytes.Buffer
		budgets := podBudgets{log: slog.New(slog.NewTextHandler(&log, nil)), audit: slog.New(slog.DiscardHandler)}
		admit := func(pod *corev1.Pod) error {
			return budgets.of(pod).admit(httptest.NewRecorder(), httptest.NewRequest("GET", "/api", nil))
		}
		flooder, other := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "loud", UID: "1"}}, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "quiet", UID: "2"}}
		var served, ended atomic.Int32
		var flood sync.WaitGroup
		for range 1000 {
			flood.Go(func() {
				if admit(flooder) == nil {
					served.Add(1)
				}
				ended.Add(1)
			})
			synctest.Wait()
		}
		if waiting := 1000 - ended.Load(); waiting != maxDelayed {
			t.Errorf("%d requests are delayed", waiting)
		}
		start := time.Now()
		if err := admit(other); err != nil || time.Since(start) > 0 {
			t.Errorf("another pod of the same account waited %s: %v", time.Since(start), err)
		}
		flood.Wait()
		if n := served.Load(); n <= podBurst || n > podBurst+podRate {
			t.Errorf("%d requests were served within a second", n)
		}
		if text := log.String(); strings.Count(text, "throttled") != 1 || !strings.Contains(text, "pod=loud") {
			t.Errorf("the log is %s", text)
		}
	})
}

func TestSuppressedAuditLinesAreCounted(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		var log bytes.Buffer
		budgets := podBudgets{log: slog.New(slog.DiscardHandler), audit: slog.New(slog.NewTextHandler(&log, nil))}
		budget := budgets.of(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "loud", UID: "1"}})
		for range podAuditBurst + 90 {
			budget.admitLine(true, nil)
		}
		time.Sleep(podAuditInterval)
		synctest.Wait()
		if text := log.String(); !strings.HasSuffix(text, "pod=loud suppressed=90\n") {
			t.Errorf("the log is %s", text)
		}
	})
}
