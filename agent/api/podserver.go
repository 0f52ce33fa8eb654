package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/api/internal/limit"
	"github.com/picketd/picket/agent/api/internal/response"
)

// Pods have limits of their own, so they take nothing from users and other hosts. Each limit has a total and a share for one pod.
const (
	maxPodsInFlight, maxPodInFlight       = 128, 8
	maxPodsLongRunning, maxPodLongRunning = 1000, 64
	maxPodsConnections, maxPodConnections = 2000, 80
	// maxKubeletPathInFlight is a pod's share of one path of the kubelet API. A metrics path serves only four clients at once.
	maxKubeletPathInFlight = 2
)

// podServer serves one listener for pods.
type podServer struct {
	server  *Server
	kubelet http.Handler // the content of the kubelet's port; nil on the API's port
	// nodeProxy is the same content on the API's port.
	nodeProxy http.Handler
	limits    requestLimits
	budgets   podBudgets
	// connections counts by pod. The listener also counts by address, but all pods on the host's network share one.
	connections *limit.Limiter
	open        sync.Map // net.Conn to *podConnection
	// kubeletSlots counts the requests for the kubelet API by pod and path.
	kubeletSlots *limit.Limiter

	mu      sync.Mutex
	stopped bool           // no request may begin
	active  sync.WaitGroup // the running requests
}

// podConnection counts against the share of the first pod that uses it.
type podConnection struct {
	mu      sync.Mutex
	closed  bool
	release func() // nil until the connection is counted
}

type podConnectionKey struct{}

// ServePods serves this host's pods until ctx ends. l is a TCP listener, on which it speaks TLS with config. It accepts only tokens, no
// certificates and no peers. It closes l. kubelet gets the requests for the proxy of this host's Node that RBAC grants.
func (s *Server) ServePods(ctx context.Context, l net.Listener, config *tls.Config, kubelet http.Handler) error {
	p := s.newPodServer(nil)
	p.nodeProxy = kubelet
	return p.run(ctx, l, config)
}

func (s *Server) newPodServer(kubelet http.Handler) *podServer {
	return &podServer{
		server: s, kubelet: kubelet, budgets: podBudgets{log: s.log, audit: s.audit}, connections: limit.NewWithShare(maxPodsConnections, maxPodConnections),
		limits: requestLimits{bodies: limit.NewBodies(), slots: requestSlots{
			inFlight: limit.NewWithShare(maxPodsInFlight, maxPodInFlight), longRunning: limit.NewWithShare(maxPodsLongRunning, maxPodLongRunning),
		}},
		kubeletSlots: limit.NewWithShare(maxPodsInFlight, maxKubeletPathInFlight),
	}
}

func (p *podServer) run(ctx context.Context, l net.Listener, config *tls.Config) error {
	defer l.Close()
	if config == nil {
		return errors.New("cannot serve the pod API: a TLS configuration is required")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	config = config.Clone()
	config.ClientAuth, config.GetConfigForClient = tls.NoClientCert, new(limit.Handshakes).Wait
	server := &http.Server{
		Handler:           p,
		TLSConfig:         config,
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       3 * time.Minute,
		MaxHeaderBytes:    16 << 10,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: 100, MaxReceiveBufferPerConnection: maxViewerBody, MaxReadFrameSize: 16 << 10},
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ConnContext:       p.connectionOpened,
		ConnState:         p.connectionChanged,
		ErrorLog:          slog.NewLogLogger(p.server.log.Handler(), slog.LevelDebug),
	}
	context.AfterFunc(ctx, func() { _ = server.Close() }) // pods retry, so no request needs time to finish
	err := server.ServeTLS(limit.New(maxPodsConnections).Listen(l), "", "")
	cancel()
	p.mu.Lock()
	p.stopped = true
	p.mu.Unlock()
	p.active.Wait()
	p.budgets.flush()
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("cannot serve the pod API on %s: %w", l.Addr(), err)
}

// beginRequest adds a request to active, unless the server has stopped.
func (p *podServer) beginRequest() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.stopped {
		p.active.Add(1)
	}
	return !p.stopped
}

func (p *podServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !p.beginRequest() {
		response.Error(w, apierrors.NewServiceUnavailable("picketd is shutting down"))
		return
	}
	defer p.active.Done()
	defer p.server.recoverPanic(w, r)
	now := time.Now()
	setDeadlines(w, now.Add(readTimeout), now.Add(writeTimeout))
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if err := p.serve(w, r); err != nil {
		response.Error(w, err)
	}
}

func (p *podServer) serve(w http.ResponseWriter, r *http.Request) error {
	public, authorization := p.server.publicHandler(r.URL.Path), r.Header.Get("Authorization")
	if p.kubelet != nil {
		public = nil // other hosts reach this port
	}
	pod, err := p.authenticate(authorization)
	if err != nil {
		w.Header().Set("Connection", "close") // unauthenticated clients may not keep a connection
		p.server.observePod(PodRequest{Kubelet: p.kubelet != nil, Result: PodUnauthenticated})
		if err := p.budgets.of(nil).admit(w, r); err != nil {
			return err
		}
		if public == nil {
			return apierrors.NewUnauthorized("Unauthorized: " + err.Error())
		}
		public(w, r)
		return nil
	}
	c := &call{Request: r, user: podIdentity(pod), accounts: &p.server.accounts}
	if p.kubelet == nil {
		c.parsePath()
	}
	c.setVerb()
	budget := p.budgets.of(pod)
	paced := &pacedWriter{ResponseWriter: w, ctx: r.Context(), work: budget.work, isStream: c.isLongRunning(), delayed: budget.isExhausted()}
	if err = budget.admit(w, r); err == nil {
		if !c.isStoredLease() { // such a request mostly waits for other hosts
			paced.since = time.Now()
		}
		err = p.serveAdmitted(paced, c, budget, public)
		paced.charge(0)
	}
	p.server.observePod(p.describe(c, err, paced.delayed))
	return err
}

// serveAdmitted serves the request of a pod that is within its budget. public is the handler of a path that needs no token, or nil.
func (p *podServer) serveAdmitted(w http.ResponseWriter, c *call, budget *podBudget, public http.HandlerFunc) (err error) {
	r, authorization := c.Request, c.Header.Get("Authorization")
	if !p.countConnection(r, c.user.pod()) {
		w.Header().Set("Connection", "close")
		return apierrors.NewTooManyRequests(fmt.Sprintf("a pod may have at most %d connections to the pod API", maxPodConnections), 1)
	}
	if public != nil {
		public(w, r)
		return nil
	}
	c.writes = budget.writes
	entry := &auditEntry{ResponseWriter: w, log: p.server.audit, call: c, budget: budget}
	if c.isSecret() {
		w = entry
	}
	if isImpersonating(r.Header) || isForwarded(r.Header) {
		err = c.errRefused(aboveCeiling + "a pod may not impersonate another user")
	} else if p.kubelet != nil {
		err = p.dispatchKubelet(w, c)
	} else if nodeProxyPath.MatchString(c.URL.Path) {
		err = p.dispatchNodeProxy(w, c)
	} else {
		err = p.server.dispatchAccount(w, c, &p.limits, func() error {
			if _, err := p.authenticate(authorization); err != nil {
				return apierrors.NewUnauthorized("Unauthorized: " + err.Error())
			}
			return nil
		})
	}
	if c.isSecret() || apierrors.IsForbidden(err) {
		entry.logCompletion(err)
	}
	return err
}

// authenticate returns the pod whose token is in an Authorization header.
func (p *podServer) authenticate(authorization string) (*corev1.Pod, error) {
	scheme, token, _ := strings.Cut(authorization, " ")
	if !strings.EqualFold(scheme, "Bearer") || p.server.podToken == nil {
		return nil, errors.New("the token of a pod on this host is required")
	}
	pod, _, err := p.server.podToken(strings.TrimSpace(token), nil)
	return pod, err
}

func (p *podServer) connectionOpened(ctx context.Context, conn net.Conn) context.Context {
	c := &podConnection{}
	p.open.Store(conn, c)
	return context.WithValue(ctx, podConnectionKey{}, c)
}

// connectionChanged releases a connection that has ended. A hijacked connection counts as a long-running request instead.
func (p *podServer) connectionChanged(conn net.Conn, state http.ConnState) {
	if state != http.StateClosed && state != http.StateHijacked {
		return
	}
	if value, ok := p.open.LoadAndDelete(conn); ok {
		c := value.(*podConnection)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.closed = true
		if c.release != nil {
			c.release()
		}
	}
}

// countConnection reports whether the connection of a request is within the pod's share.
func (p *podServer) countConnection(r *http.Request, pod *corev1.Pod) bool {
	c := r.Context().Value(podConnectionKey{}).(*podConnection)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.release == nil && !c.closed {
		c.release, _ = p.connections.Acquire(string(pod.UID))
	}
	return c.release != nil
}
