package image

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"
)

// pullSlot is one pull's share of the limit on parallel pulls. A pull that only waits for peers releases its slot, so that it does not
// delay images that the registry could serve at once. If no slot is free when the pull resumes, it continues without a slot.
type pullSlot struct {
	slots *semaphore.Weighted

	mu             sync.Mutex
	acquired       bool
	parts, waiting int // blobs being fetched, and how many of them wait for a source
}

func (t *pullSlot) acquire(ctx context.Context) error {
	err := t.slots.Acquire(ctx, 1)
	t.acquired = err == nil
	return err
}

func (t *pullSlot) release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.acquired {
		t.slots.Release(1)
	}
}

// updateCounts adds to the counters, and releases or reacquires the slot accordingly.
func (t *pullSlot) updateCounts(parts, waiting int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.parts += parts
	t.waiting += waiting
	switch onlyWaits := t.waiting > 0 && t.waiting == t.parts; {
	case onlyWaits && t.acquired:
		t.slots.Release(1)
		t.acquired = false
	case !onlyWaits && !t.acquired:
		t.acquired = t.slots.TryAcquire(1)
	}
}
