package agent

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/events"
	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/agent/pod"
)

const (
	// storageEvery is how often pods with such a limit are measured. A pod that takes long to measure is measured less often, so that
	// this takes one part in storagePart of the time, but at least once in storageSeldom.
	storageEvery  = 10 * time.Second
	storagePart   = 50
	storageSeldom = time.Minute
)

// evictUnlessCritical evicts a pod for the reason in message. Like a kubelet, it does not evict critical pods.
func (l *loop) evictUnlessCritical(uid types.UID, message string) error {
	return l.evictPod(uid, message, false)
}

// evictPod evicts a pod; a critical pod only if critical is set.
func (l *loop) evictPod(uid types.UID, message string, critical bool) error {
	h, ok := l.pods.ByUID[uid]
	if !ok || h.Warm || h.Stop != nil || h.Evicted != nil || h.Worker == nil {
		return nil
	}
	about := events.ReferenceTo("v1", "Pod", h.Pod)
	if pods.Critical(h.Pod) && !critical {
		l.events.Record(about, corev1.EventTypeWarning, "NotEvicted", message+"A critical pod is not evicted.")
		return nil
	}
	if err := l.pods.Evict(h, pods.Eviction{Message: message, At: l.now()}); err != nil {
		l.reportFailure("EvictionFailed", fmt.Errorf("cannot evict pod %s: %w", h.Pod.Name, err))
		return err
	}
	l.log.Warn("pod is evicted", "pod", h.Pod.Namespace+"/"+h.Pod.Name, "reason", message)
	l.events.Record(about, corev1.EventTypeWarning, pods.ReasonEvicted, message)
	l.entryOf(pods.Owner(h.Pod)).dirty = true
	return nil
}

// storageJob measures the disk usage of pods that have a limit, and evicts those that exceed it. It also evicts pods whose volumes
// were deleted.
func (a *Agent) storageJob() job {
	due := map[types.UID]time.Time{}
	volumes := &volumeWatch{agent: a}
	return job{every: storageEvery, run: func(ctx context.Context) error {
		volumes.check(ctx)
		next := map[types.UID]time.Time{}
		for _, p := range ownPods(a.loop) {
			if p.DeletionTimestamp != nil || p.Status.Reason == pods.ReasonEvicted || !pod.LimitsStorage(p) {
				continue
			}
			if next[p.UID] = due[p.UID]; time.Now().Before(due[p.UID]) {
				continue
			}
			began := time.Now()
			a.measureStorage(ctx, p)
			next[p.UID] = began.Add(min(storagePart*time.Since(began), storageSeldom))
		}
		due = next
		return nil
	}}
}

// measureStorage measures one pod, and evicts it if it exceeds its limit. If it cannot be measured now, the next measurement follows.
func (a *Agent) measureStorage(ctx context.Context, p *corev1.Pod) {
	used, err := a.loop.pods.Config.Storage(ctx, p, a.runtime.LayerUsage)
	if err != nil {
		a.log.Debug("cannot measure what a pod takes of the disk", "pod", p.Namespace+"/"+p.Name, "error", err)
	}
	if message := used.Exceeds(p); message != "" {
		_ = a.loop.do(ctx, func() error { return a.loop.evictUnlessCritical(p.UID, message) }) // evict reports its errors
	}
}
