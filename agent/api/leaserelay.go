package api

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// When client-go cannot renew a Lease, it may try to release the Lease before it stops leading. If that request hung, the leader would
// outlast its Lease. So after one request has failed, further requests fail quickly until a keeper responds. That includes the next
// keeper: a host that is cut off elects one door after the other, as it notices their failures.
const (
	// relayTimeout bounds a relayed request, or the start of a watch.
	relayTimeout = 2 * time.Second
	// probeWait is how long a request waits for a sign that the keeper responds.
	probeWait = 250 * time.Millisecond
)

// leaseRelay sends the requests of this host's pods to the keeper. It is safe for concurrent use.
type leaseRelay struct {
	*hostClient
	failed atomic.Bool // a request has reached no keeper, and no probe has succeeded since
	probes singleflight.Group
}

// send relays a request and its response. It returns the keeper's errors instead of writing them, so that they are reported as a local
// request's are.
func (l *leaseRelay) send(w http.ResponseWriter, c *call, keeper string) error {
	body, err := c.readBody(w)
	if err != nil {
		return err
	}
	transport, err := l.fleet.Transport(keeper)
	if err != nil || !l.responds(keeper, transport) {
		return errKeeperUnreachable(keeper, err)
	}
	ctx, cancel := context.WithCancel(c.Context())
	defer cancel()
	timeout := time.AfterFunc(relayTimeout, cancel)
	defer timeout.Stop()
	res, err := relayRequest(ctx, transport, c, keeper, body)
	if err == nil {
		defer res.Body.Close()
		if c.verb == verbWatch && res.StatusCode == http.StatusOK && timeout.Stop() {
			copyHeader(w, res)
			_ = http.NewResponseController(w).Flush()   // a failure also ends the copy
			_, _ = io.Copy(flushingWriter{w}, res.Body) // the client watches again
			if c.lostPermission() != nil {
				abortResponse() // the copy may have stopped within an event
			}
			return nil
		}
		body, err = io.ReadAll(io.LimitReader(res.Body, maxRemoteResponse))
	}
	if err != nil {
		l.failed.Store(true) // also if the client gave up first, at its renew deadline
		return errKeeperUnreachable(keeper, err)
	}
	if res.StatusCode/100 != 2 {
		return keeperError(keeper, res, body)
	}
	copyHeader(w, res)
	_, _ = w.Write(body) // the client has disconnected
	return nil
}

// relayRequest sends a copy of a pod's request, with its service account instead of its token.
func relayRequest(ctx context.Context, transport http.RoundTripper, c *call, keeper string, body []byte) (*http.Response, error) {
	u := url.URL{Scheme: "https", Host: keeper, Path: c.URL.Path, RawQuery: c.URL.RawQuery}
	r, err := http.NewRequestWithContext(ctx, c.Method, u.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	for _, name := range []string{"Accept", "Content-Type", "User-Agent"} {
		r.Header[name] = c.Header[name]
	}
	r.Header.Set(headerAccount, c.user.account.namespace+"/"+c.user.account.name)
	return transport.RoundTrip(r)
}

func copyHeader(w http.ResponseWriter, res *http.Response) {
	for _, name := range []string{"Content-Type", "Warning"} {
		w.Header()[name] = res.Header[name]
	}
	w.WriteHeader(res.StatusCode)
}

// responds returns false if a request has failed, and the keeper does not answer a probe within probeWait. The probe continues after that.
func (l *leaseRelay) responds(keeper string, transport http.RoundTripper) bool {
	if !l.failed.Load() {
		return true
	}
	probe := l.probes.DoChan(keeper, func() (any, error) {
		ctx, cancel := context.WithTimeout(context.Background(), relayTimeout)
		defer cancel()
		q := hostRequest{method: http.MethodGet, path: "/version"}
		r, err := q.newHTTPRequest(ctx, keeper)
		if err == nil {
			_, _, err = q.roundTrip(transport, r)
		}
		if err == nil {
			l.failed.Store(false)
		}
		return nil, err
	})
	select {
	case result := <-probe:
		return result.Err == nil
	case <-time.After(probeWait):
		return false
	}
}

// errKeeperUnreachable has the cause, which may be nil, only in its details: the message becomes part of a condition, and must be stable.
func errKeeperUnreachable(keeper string, cause error) error {
	err := apierrors.NewServiceUnavailable(fmt.Sprintf(
		"the door %s stores the Leases, but does not respond to the pod's host: start it, or let the host connect to its API port", keeper))
	if cause != nil {
		err.ErrStatus.Details = &metav1.StatusDetails{Causes: []metav1.StatusCause{{Message: cause.Error()}}}
	}
	return err
}

// keeperError converts a failure response.
func keeperError(keeper string, res *http.Response, body []byte) error {
	var status metav1.Status
	if res.Header.Get(headerAccount) == "" || json.Unmarshal(body, &status) != nil || status.Status != metav1.StatusFailure {
		return apierrors.NewServiceUnavailable(fmt.Sprintf("the door %s, which stores the Leases, has responded with status %d", keeper, res.StatusCode))
	}
	return &apierrors.StatusError{ErrStatus: status}
}
