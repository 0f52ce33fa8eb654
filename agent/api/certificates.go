package api

import (
	"context"
	"crypto/x509"
	"net/http"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api/internal/response"
)

// recheckInterval is how often the callers' certificates are checked again while requests last.
const recheckInterval = time.Second

// certificateChecker asks Options.Refuse about every request. TLS checks a certificate only when a connection is opened, and connections and
// requests may last for months.
type certificateChecker struct {
	refuse func(ctx context.Context, chain []*x509.Certificate, open bool) error // nil accepts all

	mu          sync.Mutex
	open        map[*openRequest]bool
	timerActive bool // a timer runs that calls recheck; there is none without open requests
}

// openRequest is a request that lasts, such as a watch.
type openRequest struct {
	chain  []*x509.Certificate
	cancel func()
}

// check refuses a request if its caller's certificate is not accepted any more.
func (cs *certificateChecker) check(r *http.Request) error {
	if cs.refuse == nil || clientCertificate(r) == nil {
		return nil
	}
	chain := r.TLS.VerifiedChains[0]
	err := cs.refuse(r.Context(), chain, false)
	switch {
	case err == nil:
		return nil
	case slices.Contains(chain[0].Subject.Organization, groupHosts): // it may forward for a user, whose certificate is good
		return response.Errorf(http.StatusForbidden, metav1.StatusReasonForbidden, "forbidden: %v", err)
	}
	return apierrors.NewUnauthorized("Unauthorized: " + err.Error())
}

// cancelOnRevocation makes a request that lasts end when its caller's certificate is not accepted any more. The caller calls done at its end.
func (cs *certificateChecker) cancelOnRevocation(c *call) (done func()) {
	if cs.refuse == nil || clientCertificate(c.Request) == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(c.Context())
	r := &openRequest{chain: c.TLS.VerifiedChains[0], cancel: cancel}
	c.Request = c.WithContext(ctx)
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.open == nil {
		cs.open = map[*openRequest]bool{}
	}
	cs.open[r] = true
	cs.scheduleRecheck()
	return func() {
		cancel()
		cs.mu.Lock()
		defer cs.mu.Unlock()
		delete(cs.open, r)
	}
}

// scheduleRecheck has recheck called if there are open requests. The caller holds mu.
func (cs *certificateChecker) scheduleRecheck() {
	if !cs.timerActive && len(cs.open) > 0 {
		cs.timerActive = true
		time.AfterFunc(recheckInterval, cs.recheck)
	}
}

func (cs *certificateChecker) recheck() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for r := range cs.open {
		if cs.refuse(context.Background(), r.chain, true) != nil {
			r.cancel()
		}
	}
	cs.timerActive = false
	cs.scheduleRecheck()
}
