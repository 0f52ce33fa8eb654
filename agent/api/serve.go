package api

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/picketd/picket/agent/api/internal/limit"
	"github.com/picketd/picket/agent/api/internal/response"
)

const (
	// maxInFlight bounds the short requests served at once, maxLongRunning the watches, logs, execs and port-forwards.
	maxInFlight    = 200
	maxLongRunning = 1000
	// maxConnections bounds the TCP connections, upgraded ones included. The unix socket has no limit: only root and the group
	// picket use it.
	maxConnections = 2000
)

// Timeouts of requests that are not long-running.
const (
	readTimeout  = time.Minute
	writeTimeout = 2 * time.Minute
)

// serveHTTP is the entry point of every request. It converts errors to Status responses.
func (s *Server) serveHTTP(w http.ResponseWriter, r *http.Request) {
	s.active.Add(1)
	defer s.active.Done()
	defer s.recoverPanic(w, r)
	now := time.Now()
	setDeadlines(w, now.Add(readTimeout), now.Add(writeTimeout))
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if handler := s.publicHandler(r.URL.Path); handler != nil {
		handler(w, r)
		return
	}
	if own := s.ownAuthRoute(r.URL.Path); own != nil { // not a publicHandler, because pods get those too
		if err := own.serve(s, w, &call{Request: r}); err != nil {
			response.Error(w, err)
		}
		return
	}
	if err := s.serveAuthenticated(w, r); err != nil {
		if apierrors.IsUnauthorized(err) {
			w.Header().Set("Connection", "close") // unauthenticated clients may not keep a connection
		}
		response.Error(w, err)
	}
}

// serveAuthenticated authenticates the caller and serves the request.
func (s *Server) serveAuthenticated(w http.ResponseWriter, r *http.Request) error {
	if strings.HasPrefix(r.URL.Path, pathPeers) {
		return s.servePeer(w, r)
	}
	if r.Header.Get(headerAccount) != "" && clientCertificate(r) != nil {
		return s.podLeases.serveRelayed(w, r)
	}
	if err := s.certificates.check(r); err != nil {
		return err
	}
	warnOfExpiry(w, r)
	user, err := s.authenticate(r)
	if err == nil && user.forwardedBy == "" { // a forwarding host has already checked the origin
		err = checkCrossOrigin(r)
	}
	if err != nil && r.Header.Get("Authorization") != "" {
		response.Warn(w, []string{err.Error()}) // clients hide the errors of discovery
	}
	if err != nil {
		s.auditRefusal(&call{Request: r, user: user}, err)
		return err
	}
	return s.serveAudited(w, &call{Request: r, user: user})
}

// publicHandler returns the handler of a path that needs no certificate; nil for other paths.
func (s *Server) publicHandler(path string) http.HandlerFunc {
	switch path {
	case "/healthz", "/livez":
		return checkHandler(s.healthz)
	case "/readyz":
		return checkHandler(s.readyz)
	case "/version", "/version/": // clients generated from Kubernetes' OpenAPI use the latter
		return func(w http.ResponseWriter, _ *http.Request) { response.JSON(w, http.StatusOK, s.version) }
	}
	return nil
}

func checkHandler(check func() error) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		if check != nil {
			if err := check(); err != nil {
				w.WriteHeader(http.StatusServiceUnavailable)
				_, _ = fmt.Fprintln(w, err)
				return
			}
		}
		_, _ = w.Write([]byte("ok"))
	}
}

// dispatch authorizes an authenticated request and routes it by resource or by path.
func (s *Server) dispatch(w http.ResponseWriter, c *call) error {
	if c.user.account != nil { // impersonated, so the admin's certificate and limits apply
		if c.isLongRunning() {
			defer s.certificates.cancelOnRevocation(c)()
		}
		return s.dispatchAccount(w, c, &requestLimits{slots: s.slots, bodies: s.bodies}, func() error { return nil })
	}
	addIsolationWarning(w, c, s.fleet)
	c.memory, c.objectSize = s.bodies.For(c.user.realUser().name), c.targetObjectSize(s.cache)
	defer c.memory.Release()
	if c.resource == nil {
		return s.dispatchPath(w, c)
	}
	if c.user.anonymous {
		return c.authorize()
	}
	if err := c.checkVerb(); err != nil {
		if exists := s.checkNodeExists(w, c); exists != nil {
			return exists
		}
		return err
	}
	if err := c.authorize(); err != nil {
		return err
	}
	var err error
	c.format, err = negotiateFormat(c.Header.Get("Accept"), c.URL.Query())
	if err != nil && !c.isStream() {
		return err
	}
	release, err := s.slots.acquire(w, c)
	if err != nil {
		return err
	}
	defer release()
	if c.isLongRunning() {
		defer s.certificates.cancelOnRevocation(c)()
	}
	return s.serveResource(w, c)
}

// checkNodeExists returns AlreadyExists if the request creates an existing Node. Nodes cannot be created, but some clients try to create an
// object first and update it only after this error.
func (s *Server) checkNodeExists(w http.ResponseWriter, c *call) error {
	nodes := corev1.Resource("nodes")
	if c.verb != verbCreate || c.sub != nil || c.resource.GroupResource() != nodes || c.user.role < viewer {
		return nil
	}
	body, err := c.readBody(w)
	if err != nil {
		return err
	}
	var node metav1.PartialObjectMetadata
	if json.Unmarshal(body, &node) != nil {
		return nil
	}
	if _, exists := s.cache.Get(nodes, "", node.Name); !exists {
		return nil
	}
	return apierrors.NewAlreadyExists(nodes, node.Name)
}

// isStream reports whether the response is a stream instead of an API object. Any Accept header is valid then.
func (c *call) isStream() bool {
	return c.sub != nil && slices.Contains([]string{"log", "exec", "attach", "portforward"}, c.sub.Name)
}

// setDeadlines sets the connection's deadlines. They persist on an HTTP/1 connection, so every request sets its own.
func setDeadlines(w http.ResponseWriter, read, write time.Time) {
	rc := http.NewResponseController(w)
	_ = rc.SetReadDeadline(read) // unsupported only by test recorders
	_ = rc.SetWriteDeadline(write)
}

// recoverPanic responds with 500 when a handler panics.
func (s *Server) recoverPanic(w http.ResponseWriter, r *http.Request) {
	p := recover()
	if p == nil {
		return
	}
	if p == http.ErrAbortHandler {
		panic(p) // makes net/http abort the connection
	}
	s.log.Error("panic while serving a request", "method", r.Method, "path", r.URL.Path, "panic", p, "stack", string(debug.Stack()))
	response.Error(w, apierrors.NewInternalError(fmt.Errorf("%v", p)))
}

// routeKlog sends the klog output of libraries to log at debug level, because they report every client that disconnects. It drops verbose
// messages, which may contain request bodies and therefore Secrets. Setting klog's logger races with logging, so only the first server of a
// process sets it.
func routeKlog(log *slog.Logger) {
	klogOnce.Do(func() { klog.SetSlogLogger(slog.New(debugHandler{log.Handler()})) })
}

var klogOnce sync.Once

type debugHandler struct{ slog.Handler }

func (h debugHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo && h.Handler.Enabled(ctx, slog.LevelDebug)
}

func (h debugHandler) Handle(ctx context.Context, r slog.Record) error {
	if !h.Handler.Enabled(ctx, slog.LevelDebug) {
		return nil // klog does not call Enabled for errors
	}
	r.Level = slog.LevelDebug
	return h.Handler.Handle(ctx, r)
}

func (h debugHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return debugHandler{h.Handler.WithAttrs(attrs)}
}

func (h debugHandler) WithGroup(name string) slog.Handler {
	return debugHandler{h.Handler.WithGroup(name)}
}

// requestLimits bounds what the callers of one listener use.
type requestLimits struct {
	slots  requestSlots
	bodies *limit.Bodies
	open   openRequests
}

// requestSlots limits the requests that are served at once.
type requestSlots struct{ inFlight, longRunning *limit.Limiter }

// acquire takes a slot for a request, or refuses it with 429. It clears the deadlines of a long-running request.
func (s requestSlots) acquire(w http.ResponseWriter, c *call) (release func(), err error) {
	if !c.isLongRunning() {
		return acquireSlot(s.inFlight, c)
	}
	setDeadlines(w, time.Time{}, time.Time{})
	return acquireSlot(s.longRunning, c)
}

func acquireSlot(slots *limit.Limiter, c *call) (release func(), err error) {
	release, ok := slots.Acquire(c.user.limitKey())
	if !ok {
		return nil, apierrors.NewTooManyRequests("Too many requests, please try again later.", 1)
	}
	return release, nil
}
