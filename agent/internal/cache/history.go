package cache

import (
	"reflect"
	"slices"
	"sort"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
)

// Limits of one resource's history. Watches read the history at their own pace. A watch that falls behind it gets 410 Expired and starts
// over, so a slow client needs no buffer.
const (
	// minHistoryAge is how long changes are kept regardless of their number. Up to maxChanges are kept until maxHistoryAge.
	minHistoryAge = 5 * time.Minute
	maxHistoryAge = 15 * time.Minute
	maxChanges    = 512
	// maxHistoryBytes bounds the encoded size of the replaced states, which need about four times as much memory. If the current objects
	// are larger, their size is the bound, because a host that fails or recovers changes all of its pods at once.
	maxHistoryBytes = 512 << 10
	// The full bound is for bursts. Changes older than burstAge are kept only while the history is smaller than settledHistoryBytes, or
	// than a quarter of the current objects. Otherwise every resource would hold megabytes long after its watches have read them.
	burstAge            = time.Minute
	settledHistoryBytes = 32 << 10
)

// Change is one change of an object in a resource's history.
type Change struct {
	Version uint64
	at      time.Time
	Kind    watch.EventType // Added, Modified or Deleted
	// Current is the state after the change; for a deletion, the last state with the deletion's resourceVersion.
	Current Entry
	// Previous is the state before the change; zero for Added. Only the history still holds it.
	Previous Entry
}

// history holds the newest changes of a resource, oldest first. It has every change after floor.
type history struct {
	changes []Change
	floor   uint64
	bytes   int // size of the previous states
}

// recordChange appends a change, drops the oldest ones over the bounds (never the newest), and wakes watchers.
func (s *resourceStore) recordChange(ch Change) {
	ch.at = time.Now()
	if ch.Kind != watch.Deleted {
		s.bytes += ch.Current.Size()
	}
	s.bytes -= ch.Previous.Size()
	h := &s.history
	h.changes = append(h.changes, ch)
	h.bytes += ch.Previous.Size()
	for len(h.changes) > 1 && (h.bytes > max(maxHistoryBytes, s.bytes) || (len(h.changes) > maxChanges && ch.at.Sub(h.changes[0].at) > minHistoryAge)) {
		h.dropOldest()
	}
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
	if s.local != nil {
		s.local.apply(ch)
	}
	if s.observer != nil {
		current, _ := ch.Current.named.(Object)
		if ch.Kind == watch.Deleted {
			current = nil
		}
		s.observer(types.NamespacedName{Namespace: ch.Current.GetNamespace(), Name: ch.Current.GetName()}, current)
	}
}

// differsInStatus saves most comparisons of a whole DaemonSet, which would reach the status last.
func differsInStatus(old, obj Object) bool {
	was, ok := old.(*appsv1.DaemonSet)
	is, both := obj.(*appsv1.DaemonSet)
	return ok && both && !sameContent.DeepEqual(&was.Status, &is.Status)
}

// shareUnchanged makes obj share unchanged parts with old, which the history retains. During a rollout only the status changes often.
func shareUnchanged(obj, old Object) {
	switch old := old.(type) {
	case *corev1.Pod:
		if p, ok := obj.(*corev1.Pod); ok {
			shareEqual(&p.ObjectMeta, &old.ObjectMeta)
			shareEqual(&p.Spec, &old.Spec)
		}
	case *appsv1.DaemonSet:
		if ds, ok := obj.(*appsv1.DaemonSet); ok {
			shareEqual(&ds.ObjectMeta, &old.ObjectMeta)
			shareEqual(&ds.Spec, &old.Spec)
		}
	}
}

func shareEqual[T any](part, old *T) {
	if reflect.DeepEqual(part, old) {
		*part = *old
	}
}

// Expire drops changes that are too old to resume a watch from. Call it periodically, or an idle host retains replaced objects forever.
func (c *Cache) Expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	for _, s := range c.stores {
		s.history.expire(now, max(settledHistoryBytes, s.bytes/4))
	}
}

// expire drops the changes older than maxHistoryAge, and those older than burstAge until the history fits into settledBytes.
func (h *history) expire(now time.Time, settledBytes int) {
	before := len(h.changes)
	for len(h.changes) > 0 {
		age := now.Sub(h.changes[0].at)
		if age <= burstAge || (age <= maxHistoryAge && h.bytes <= settledBytes) {
			break
		}
		h.dropOldest()
	}
	if len(h.changes) < before/2 {
		h.changes = slices.Clone(h.changes) // releases the large array
	}
}

// dropOldest drops one change, and releases its objects to the garbage collector.
func (h *history) dropOldest() {
	h.bytes -= h.changes[0].Previous.Size()
	h.floor = h.changes[0].Version
	h.changes[0] = Change{}
	h.changes = h.changes[1:]
	if len(h.changes) == 0 {
		h.changes = nil
	}
}

func (h *history) changesAfter(version uint64) []Change {
	i := sort.Search(len(h.changes), func(i int) bool { return h.changes[i].Version > version })
	return h.changes[i:]
}
