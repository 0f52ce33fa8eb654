package image

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"
)

// pullSlot is a pull's share of Store.slots. A pull that does nothing but wait for other hosts has none, so that images which the registry could
// serve at once do not wait for it. When it goes on and all are taken, it goes on without.
type pullSlot struct {
	slots *semaphore.Weighted

	mu             sync.Mutex
	acquired       bool
	parts, waiting int // parts of the image that are being fetched, and those of them without a source
}

// acquire waits for a slot.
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

// updateCounts notes that parts are being fetched, or wait for a source, or do so no more.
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
