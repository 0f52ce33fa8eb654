package api

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
)

const (
	// podRate and podBurst bound the requests of one pod per second.
	podRate, podBurst = 50, 200
	// podWriteRate and podWriteBurst bound the writes among them, which run in the agent's loop.
	podWriteRate, podWriteBurst = 5, 50
	// throttleDelay is the longest that a request waits for its turn. A refusal is delayed as long, to slow down clients that retry at once.
	throttleDelay = time.Second
	// maxDelayed bounds the delayed requests of one pod. Further requests are refused at once, and lose their connection.
	maxDelayed = 256
	// A pod gets podAuditBurst audit lines, and then one per podAuditInterval. The other lines are counted.
	podAuditBurst, podAuditInterval = 10, time.Minute
	// maxAuditValue bounds the bytes of a value in a pod's audit line.
	maxAuditValue = 512
	// budgetRetention is how long the budget of an inactive pod is kept. It is full again by then.
	budgetRetention = podAuditBurst * podAuditInterval
)

// podBudgets holds a budget for each pod that has used the API recently. It is safe for concurrent use.
type podBudgets struct {
	log, audit *slog.Logger

	mu    sync.Mutex
	byPod map[types.UID]*podBudget
}

// podBudget limits the rate of one pod's requests, the work for them, and its audit lines.
type podBudget struct {
	log, audit *slog.Logger
	lastUsed   time.Time // guarded by podBudgets.mu
	requests   *rate.Limiter
	work       *rate.Limiter // see pacedWriter
	writes     *rate.Limiter
	delayed    atomic.Int32
	warning    rate.Sometimes
	// Refusals have their own limit, so that a pod cannot hide the read of a Secret behind them.
	refusalLines, readLines *rate.Limiter

	mu         sync.Mutex
	suppressed int
	report     *time.Timer // runs while suppressed is not 0
}

// of returns the budget of a pod. Callers without a valid token (nil) share one budget.
func (b *podBudgets) of(pod *corev1.Pod) *podBudget {
	var uid types.UID
	if pod != nil {
		uid = pod.UID
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	budget := b.byPod[uid]
	if budget == nil {
		if b.byPod == nil {
			b.byPod = map[types.UID]*podBudget{}
		}
		b.dropInactive()
		caller := []any{"user", "system:anonymous"}
		if pod != nil {
			caller = podIdentity(pod).logAttrs()
		}
		budget = &podBudget{
			log: b.log.With(caller...), audit: b.audit.With(caller...), requests: rate.NewLimiter(podRate, podBurst), warning: rate.Sometimes{Interval: time.Minute},
			writes:       rate.NewLimiter(podWriteRate, podWriteBurst),
			refusalLines: rate.NewLimiter(rate.Every(podAuditInterval), podAuditBurst), readLines: rate.NewLimiter(rate.Every(podAuditInterval), podAuditBurst),
			work: newWorkLimiter(),
		}
		b.byPod[uid] = budget
	}
	budget.lastUsed = time.Now()
	return budget
}

// hasRoom reports whether a pod has a budget, or fewer than limit pods have one.
func (b *podBudgets) hasRoom(uid types.UID, limit int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.byPod[uid] != nil {
		return true
	}
	b.dropInactive()
	pods := len(b.byPod)
	if b.byPod[""] != nil {
		pods--
	}
	return pods < limit
}

// dropInactive requires mu.
func (b *podBudgets) dropInactive() {
	maps.DeleteFunc(b.byPod, func(_ types.UID, old *podBudget) bool { return time.Since(old.lastUsed) > budgetRetention })
}

// flush logs the suppressed lines of all pods now.
func (b *podBudgets) flush() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, budget := range b.byPod {
		budget.reportSuppressed()
	}
}

// isExhausted reports whether a request would have to wait.
func (b *podBudget) isExhausted() bool { return b.requests.Tokens() < 1 || b.work.Tokens() < 0 }

// admit waits for a request's turn, or refuses the request with 429.
func (b *podBudget) admit(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), throttleDelay)
	defer cancel()
	defer b.delayed.Add(-1)
	switch {
	case b.delayed.Add(1) > maxDelayed:
		w.Header().Set("Connection", "close")
	case b.work.WaitN(ctx, 0) == nil && b.requests.Wait(ctx) == nil:
		return nil
	default:
		<-ctx.Done()
	}
	if r.Context().Err() == nil {
		b.warning.Do(func() { b.log.Warn("throttled the API requests of a pod", "perSecond", podRate) })
	}
	return apierrors.NewTooManyRequests(fmt.Sprintf("a pod may send at most %d requests per second, and use at most %s of processing time per second", podRate, podWorkRate), 1)
}

// admitLine reports whether an audit line may be written, and shortens the values in attrs. It counts the lines that it refuses.
func (b *podBudget) admitLine(refused bool, attrs []any) bool {
	lines := b.readLines
	if refused {
		lines = b.refusalLines
	}
	if !lines.Allow() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.suppressed++
		if b.suppressed == 1 {
			b.report = time.AfterFunc(podAuditInterval, b.reportSuppressed)
		}
		return false
	}
	for i, attr := range attrs {
		if text, ok := attr.(string); ok && len(text) > maxAuditValue {
			attrs[i] = text[:maxAuditValue] + "..."
		}
	}
	return true
}

func (b *podBudget) reportSuppressed() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.suppressed > 0 {
		b.report.Stop()
		b.audit.Info("audit", "suppressed", b.suppressed)
		b.suppressed = 0
	}
}
