package podapi

import (
	"context"
	"time"
)

// adoptionTimeout bounds AwaitAdoption, so that pods have the API even while containerd is down.
const adoptionTimeout = 3 * time.Second

// AwaitAdoption delays a server for pods until adopted is closed. Before that, a restarted agent shows its running pods without addresses
// and container statuses, and Fluent Bit keeps the first answer about a pod for good. Connections wait in the listener's backlog.
func AwaitAdoption(ctx context.Context, adopted <-chan struct{}) {
	select {
	case <-adopted:
	case <-ctx.Done():
	case <-time.After(adoptionTimeout):
	}
}
