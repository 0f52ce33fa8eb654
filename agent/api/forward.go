package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/api/internal/stream"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/decodelimit"
	"github.com/picketd/picket/internal/spec/statusof"
)

const (
	// remoteReadTimeout and remoteWriteTimeout bound how long another host may take to answer.
	remoteReadTimeout  = 3 * time.Second
	remoteWriteTimeout = 10 * time.Second
	// maxRemoteResponse bounds the bytes read of another host's response.
	maxRemoteResponse = 8 << 20
)

// unreachableError reports that another host could not be contacted or did not respond. reason is shown after "which ".
type unreachableError struct {
	node   string
	reason string
	code   int
	advice string // a sentence that follows the reason if this host is a plain host
}

func (u *unreachableError) Error() string { return u.node + " " + u.reason }

// forPod converts the error to the response for a request about a pod.
func (u *unreachableError) forPod(pod string) error {
	reason := metav1.StatusReasonServiceUnavailable
	if u.code == http.StatusForbidden {
		reason = metav1.StatusReasonForbidden
	}
	return response.Errorf(u.code, reason, "%s%s", u.describePod(pod), u.advice)
}

func (u *unreachableError) describePod(pod string) string {
	return "pod " + pod + " is on " + u.node + ", which " + u.reason
}

// hostClient sends requests to the other hosts of the fleet on behalf of the calling user.
type hostClient struct {
	fleet Fleet // nil: no other hosts
	cache *cache.Cache
	door  func() bool                              // Options.Door
	vouch func(node string, pod *corev1.Pod) error // Options.Vouch
	// keeper is Options.Keeper.
	keeper func() (string, error)
	leases Leases // Options.Leases
	node   string
	log    *slog.Logger

	describe      describer
	confirmations Confirmations // Options.Confirmations
	podHosts      PodHosts      // Options.PodHosts
}

// remoteHost returns the host of a pod that runs on another host; "" for all other objects.
func (h *hostClient) remoteHost(obj cache.Object) string {
	pod, ok := obj.(*corev1.Pod)
	if !ok || h.fleet == nil || pod.Spec.NodeName == h.node {
		return ""
	}
	return pod.Spec.NodeName
}

// serveOrForward calls answer if the requested pod runs on this host, and otherwise forwards the request to the pod's host.
func (s *Server) serveOrForward(w http.ResponseWriter, c *call, answer func(http.ResponseWriter, *call, *corev1.Pod) error) error {
	pod, err := s.requestedPod(c)
	if err != nil {
		return err
	}
	if node := s.hosts.remoteHost(pod); node != "" {
		return s.hosts.forwardToPodHost(w, c, node)
	}
	return answer(w, c, pod)
}

// transportTo returns the transport to another host. It refuses requests that were already forwarded, to prevent loops, and those
// of service accounts, which must not gain a door's authority.
func (h *hostClient) transportTo(c *call, node string) (http.RoundTripper, error) {
	if c.user.account != nil {
		return nil, c.errRefused(aboveCeiling + "requests from pods are not forwarded to other hosts")
	}
	if c.user.forwardedBy != "" {
		return nil, response.Errorf(http.StatusServiceUnavailable, metav1.StatusReasonServiceUnavailable,
			"%s forwarded this request to %s, but that host expects %s to handle it; one of these hosts has outdated information, so try again", c.user.forwardedBy, h.node, node)
	}
	if !h.isDoor() {
		return nil, &unreachableError{
			node: node, reason: "is accessible only through a door: " + h.node + " is a plain host and cannot forward requests",
			code: http.StatusForbidden, advice: h.describe.doorAdvice(c.user, h.isUnreachable),
		}
	}
	if h.isUnreachable(node) {
		return nil, &unreachableError{node: node, reason: "is unreachable", code: http.StatusServiceUnavailable}
	}
	transport, err := h.fleet.Transport(node)
	if err != nil {
		return nil, &unreachableError{node: node, reason: "cannot be reached: " + err.Error(), code: http.StatusServiceUnavailable}
	}
	return transport, nil
}

// forwardToPodHost is forward with errors that refer to the requested pod.
func (h *hostClient) forwardToPodHost(w http.ResponseWriter, c *call, node string) error {
	err := h.forward(w, c, node)
	if u, ok := errors.AsType[*unreachableError](err); ok {
		return u.forPod(c.name)
	}
	return err
}

// forward proxies a request, including streams and upgraded connections, until the client disconnects. The target host authorizes the user
// again. It returns an *unreachableError if the host cannot be contacted.
func (h *hostClient) forward(w http.ResponseWriter, c *call, node string) error {
	transport, err := h.transportTo(c, node)
	if err != nil {
		return err
	}
	h.log.With(c.user.logAttrs()...).Debug("forwarded", "to", node, "path", c.URL.Path)
	return h.proxy(w, c, node, transport)
}

// forwardWithoutBody is forward for a request that needs no body. net/http closes a request's body when the response begins, and that
// would abort a proxy that still reads the body.
func (h *hostClient) forwardWithoutBody(w http.ResponseWriter, c *call, node string) error {
	c.Request = c.Clone(c.Context())
	c.Body, c.ContentLength = http.NoBody, 0
	return h.forward(w, c, node)
}

func (h *hostClient) proxy(w http.ResponseWriter, c *call, node string, transport http.RoundTripper) (err error) {
	proxy := &httputil.ReverseProxy{
		Transport: transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host, r.Out.Host = "https", node, ""
			h.setUser(r.Out.Header, c.user)
		},
		ModifyResponse: func(res *http.Response) error {
			if c.isNonKeeperResponse(res.StatusCode) {
				return &unreachableError{node: node, reason: "responded with " + res.Status, code: http.StatusServiceUnavailable}
			}
			for name := range w.Header() {
				res.Header.Del(name) // already set by this host
			}
			return nil
		},
		ErrorHandler: func(_ http.ResponseWriter, _ *http.Request, failed error) {
			u, ok := errors.AsType[*unreachableError](failed)
			if !ok {
				u = &unreachableError{node: node, reason: "cannot be reached: " + failed.Error(), code: http.StatusServiceUnavailable}
			}
			err = cmp.Or[error](stream.Interruption(c.Context()), u)
		},
		ErrorLog: slog.NewLogLogger(h.log.Handler(), slog.LevelDebug),
	}
	ctx, cancel := context.WithCancel(c.Context())
	defer cancel()
	proxy.ServeHTTP(flushingWriter{stream.NewHijacker(ctx, w, cancel)}, c.WithContext(ctx))
	return err
}

// flushingWriter flushes every write. A write fails if the client reads nothing for stream.IdleTimeout.
type flushingWriter struct{ http.ResponseWriter }

func (p flushingWriter) Unwrap() http.ResponseWriter { return p.ResponseWriter }

func (p flushingWriter) Write(b []byte) (int, error) {
	if err := response.Flush(p.ResponseWriter, b, stream.IdleTimeout); err != nil {
		return 0, err
	}
	return len(b), nil
}

// encodedBody is a client's body in the client's encoding. Decoding it here would lose the fields that only the other host knows.
type encodedBody []byte

// hostRequest is a non-streaming request to another host.
type hostRequest struct {
	method      string
	path        string
	query       url.Values
	body        any    // sent as JSON, unless it is an encodedBody; nil: none
	contentType string // of an encodedBody; "" is JSON
	// version is this host's resourceVersion of the target object, which the body may use as a precondition.
	version    string
	needs      []string // see headerNeeds
	timeout    time.Duration
	closeAfter bool // close the connection afterwards
	// warnTo gets the warnings of the response; nil discards them.
	warnTo http.ResponseWriter
}

// do sends a request to another host on behalf of the caller and returns the response body. A failure Status is returned as a StatusError,
// and a missing response as an *unreachableError.
func (h *hostClient) do(c *call, node string, q hostRequest) ([]byte, error) {
	transport, err := h.transportTo(c, node)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(c.Context(), q.timeout)
	defer cancel()
	r, err := q.newHTTPRequest(ctx, node)
	if err != nil {
		return nil, err
	}
	h.setUser(r.Header, c.user)
	if q.version != "" {
		r.Header.Set(headerVersion, q.version)
	}
	r.Header[headerNeeds] = q.needs
	code, answer, err := q.roundTrip(transport, r)
	switch {
	case ctx.Err() != nil:
		return nil, &unreachableError{node: node, reason: fmt.Sprintf("cannot be reached: no response within %s", q.timeout), code: http.StatusServiceUnavailable}
	case err != nil:
		return nil, &unreachableError{node: node, reason: "cannot be reached: " + err.Error(), code: http.StatusServiceUnavailable}
	case len(answer) > maxRemoteResponse:
		return nil, fmt.Errorf("the response from %s is larger than %d bytes", node, maxRemoteResponse)
	}
	if err := decodelimit.Collection.JSON(answer); err != nil {
		return nil, fmt.Errorf("cannot decode the response from %s: %w", node, err)
	}
	if code/100 == 2 {
		return answer, nil
	}
	var status metav1.Status
	if json.Unmarshal(answer, &status) != nil || status.Kind != "Status" || status.Status != metav1.StatusFailure {
		return nil, fmt.Errorf("%s responded with status %d: %.200s", node, code, answer)
	}
	return nil, &apierrors.StatusError{ErrStatus: status}
}

func (q hostRequest) newHTTPRequest(ctx context.Context, node string) (*http.Request, error) {
	var body io.Reader
	if encoded, ok := q.body.(encodedBody); ok {
		body = bytes.NewReader(encoded)
	} else if q.body != nil {
		encoded, err := json.Marshal(q.body)
		if err != nil {
			return nil, err
		}
		body = bytes.NewReader(encoded)
	}
	u := url.URL{Scheme: "https", Host: node, Path: q.path, RawQuery: q.query.Encode()}
	r, err := http.NewRequestWithContext(ctx, q.method, u.String(), body)
	if err != nil {
		return nil, err
	}
	r.Close = q.closeAfter
	r.Header.Set("Accept", response.MediaJSON)
	if body != nil {
		r.Header.Set("Content-Type", cmp.Or(q.contentType, response.MediaJSON))
	}
	return r, nil
}

func (q hostRequest) roundTrip(transport http.RoundTripper, r *http.Request) (code int, answer []byte, err error) {
	res, err := transport.RoundTrip(r)
	if err != nil {
		return 0, nil, err
	}
	defer res.Body.Close()
	if q.warnTo != nil {
		response.Relay(q.warnTo, res.Header)
	}
	answer, err = io.ReadAll(io.LimitReader(res.Body, maxRemoteResponse+1))
	return res.StatusCode, answer, err
}

func (s *Server) requestedPod(c *call) (*corev1.Pod, error) {
	obj, err := c.cachedObject(s.cache)
	if err != nil {
		return nil, err
	}
	pod, ok := obj.(*corev1.Pod)
	if !ok {
		return nil, fmt.Errorf("cannot use a %T as a pod", obj)
	}
	return pod, nil
}

// isUnreachable reports whether the fleet has lost contact with a host. Callers skip such a host instead of waiting for a timeout.
func (h *hostClient) isUnreachable(node string) bool {
	obj, ok := h.cache.Get(corev1.Resource("nodes"), "", node)
	if !ok {
		return false
	}
	ready := statusof.Node(obj.(*corev1.Node), corev1.NodeReady)
	return ready.Status == corev1.ConditionUnknown && (ready.Reason == reasons.NodeStatusUnknown || ready.Reason == reasons.NodeDown)
}
