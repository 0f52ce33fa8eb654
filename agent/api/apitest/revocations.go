package apitest

import (
	"context"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
)

// Revocations implements api.Revocations in memory. The revocations are not enforced.
type Revocations struct {
	mu   sync.Mutex
	list []api.Revocation
}

// Revoke adds a revocation with a fixed time.
func (r *Revocations) Revoke(_ context.Context, added api.Revocation) (string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	added.Time = time.Date(2026, 10, 1, 12, 0, 0, 0, time.UTC)
	r.list = append(r.list, added)
	return "revoked: " + added.User + " " + added.Serial, nil
}

// Revocations returns the revocations added so far.
func (r *Revocations) Revocations() ([]api.Revocation, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]api.Revocation{}, r.list...), nil
}

// Confirmations implements api.Confirmations. It maps the name of a revoked user or deleted host to the problems to report.
type Confirmations map[string][]metav1.StatusCause

// ConfirmRevocation returns the problems of the user.
func (c Confirmations) ConfirmRevocation(_ context.Context, r api.Revocation) []metav1.StatusCause {
	return c[r.User]
}

// ConfirmDeletion returns the problems of the host.
func (c Confirmations) ConfirmDeletion(_ context.Context, node string) []metav1.StatusCause {
	return c[node]
}
