package api

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/api/internal/limit"
	"github.com/picketd/picket/internal/release"
)

const (
	// shutdownGrace is how long requests may take to end when the server stops.
	shutdownGrace = 5 * time.Second
	// responseGrace is how long the last responses may take to leave at shutdown. net/http would keep every HTTP/2 connection for
	// a second.
	responseGrace = 100 * time.Millisecond
)

// Options configure a Server.
type Options struct {
	Cache   *Cache
	Backend Backend
	// TLSConfig serves all listeners but unix sockets. It must ask for client certificates and verify those it is given
	// (tls.VerifyClientCertIfGiven with the fleet's CA); nil serves unix sockets only.
	TLSConfig *tls.Config
	// NodeName is this host's; Version is picket's own.
	NodeName string
	Version  string
	// Fleet gives access to the other hosts; nil on a host without a fleet.
	Fleet Fleet
	// PeerHandler serves the requests of other hosts' agents, below /picket/v1/. It is called only for hosts that Fleet.Peer
	// accepts.
	PeerHandler http.Handler
	// Door reports whether this host is a door: whether it may write for the fleet and forward its users' requests. nil means yes.
	Door func() bool
	// Healthz and Readyz return what is wrong; nil functions report success.
	Healthz func() error
	Readyz  func() error
	Logger  *slog.Logger
	// Audit receives who has changed what and who has read Secrets, at level info; nil is Logger.
	Audit *slog.Logger
	// Levels gives access to the fleet level; nil leaves its paths out.
	Levels Levels
	// Promoter lets updates in waves go on; nil leaves its paths out.
	Promoter Promoter
	// Backups gives access to what users have stored; nil leaves its path out.
	Backups Backups
	// Images gives access to the images of the fleet; nil leaves its paths out.
	Images Images
	// Revocations withdraws certificates of users; nil leaves its paths out.
	Revocations Revocations
	// Confirmations asks other hosts whether a revocation or the deletion of a host is in effect there; with nil they are not asked.
	Confirmations Confirmations
	// Refuse returns why the verified certificate of a caller is not accepted now, or nil. The server calls it for every request, and
	// then it may wait until this host knows what the fleet does. It also calls it every second for requests that last, with open; then
	// it must not block. With a nil function only the TLS layer checks certificates.
	Refuse func(ctx context.Context, chain []*x509.Certificate, open bool) error
	// Newer returns details of an object with fields that this version does not know, and nil for all other objects. A nil
	// function means that there are no such objects.
	Newer func(ctx context.Context, resource schema.GroupResource, namespace, name string) (*Newer, error)
	// Vouch marks a pod that belongs to no DaemonSet before this host sends it to another one, which then gets the Secrets that the pod
	// names. A nil function means that no host needs that.
	Vouch func(node string, pod *corev1.Pod) error
	// Keeper returns the host that keeps what clients write about themselves, Leases and Events, or why there is none now. A nil function
	// means this host.
	Keeper func() (string, error)
	// Partial returns why this host has only some objects of a resource; "" when it has all. A nil function means that it has.
	Partial func(resource schema.GroupResource) string
}

// Server serves the API of one host: it identifies callers, checks their role and limits, and answers reads and watches itself. Its parts
// do the rest.
type Server struct {
	cache    *Cache
	backend  Backend
	fleet    Fleet // nil: no other hosts
	peers    http.Handler
	levels   Levels
	promoter Promoter
	backups  Backups
	images   Images
	node     string

	revocations  Revocations
	certificates certificateChecker

	log     *slog.Logger
	audit   *slog.Logger
	http    *http.Server
	healthz func() error
	readyz  func() error
	version release.Info
	partial func(resource schema.GroupResource) string // Options.Partial

	hosts      *hostClient
	events     fleetEvents
	usage      fleetUsage
	writer     objectWriter
	containers containerHandler

	// inFlight and isLongRunning limit the requests served at once.
	inFlight, longRunning *limit.Limiter
	// bodies limits the memory that their bodies take.
	bodies *limit.Bodies
	// active counts running requests, hijacked connections included, which http.Server forgets; and Serve until shutdown begins.
	active sync.WaitGroup
}

// New makes a server. The first server of a process also receives the klog lines of libraries, as debug messages.
func New(o Options) (*Server, error) {
	if o.Cache == nil || o.Backend == nil {
		return nil, errors.New("cannot make the API server: it needs a Cache and a Backend")
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	o.Audit = cmp.Or(o.Audit, o.Logger).With("node", o.NodeName)
	o.Logger = o.Logger.With("node", o.NodeName)
	h := &hostClient{fleet: o.Fleet, cache: o.Cache, door: o.Door, vouch: o.Vouch, keeper: o.Keeper, confirmations: o.Confirmations, node: o.NodeName, log: o.Logger}
	s := &Server{
		cache: o.Cache, backend: o.Backend, fleet: o.Fleet, peers: o.PeerHandler, levels: o.Levels, promoter: o.Promoter, backups: o.Backups, images: o.Images, node: o.NodeName, log: o.Logger, audit: o.Audit,
		healthz: o.Healthz, readyz: o.Readyz, version: release.Kubernetes(o.Version), partial: o.Partial,
		hosts: h, events: fleetEvents{hostClient: h}, usage: fleetUsage{hostClient: h, backend: o.Backend},
		writer: objectWriter{hostClient: h, backend: o.Backend, levels: o.Levels, newer: o.Newer}, containers: containerHandler{backend: o.Backend, log: o.Logger, audit: o.Audit},
		revocations: o.Revocations, certificates: certificateChecker{refuse: o.Refuse},
		inFlight: limit.New(maxInFlight), longRunning: limit.New(maxLongRunning), bodies: limit.NewBodies(),
	}
	s.http = &http.Server{
		Handler:           http.HandlerFunc(s.serveHTTP),
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       3 * time.Minute,
		MaxHeaderBytes:    64 << 10,
		ConnContext:       withSocketPeer,
		ErrorLog:          slog.NewLogLogger(o.Logger.Handler(), slog.LevelDebug),
	}
	if o.TLSConfig != nil {
		if o.TLSConfig.ClientCAs == nil || o.TLSConfig.ClientAuth < tls.VerifyClientCertIfGiven {
			return nil, errors.New("cannot make the API server: its TLS configuration must verify client certificates")
		}
		s.http.TLSConfig = o.TLSConfig.Clone()
		s.http.TLSConfig.MinVersion = max(tls.VersionTLS13, o.TLSConfig.MinVersion)
		// Without this the listener that comes first decides: a unix socket would leave TLS ones with half an HTTP/2.
		s.http.TLSConfig.NextProtos = []string{"h2", "http/1.1"}
	}
	routeKlog(o.Logger)
	return s, nil
}

// Serve serves the listeners until ctx ends. Then it ends watches and gives other requests shutdownGrace to finish. Clients of a
// unix socket are admins; all others need a certificate. It closes the listeners. Call it once.
func (s *Server) Serve(ctx context.Context, listeners ...net.Listener) error {
	stopping, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	s.active.Add(1)
	s.http.BaseContext = func(net.Listener) context.Context { return stopping }
	group, ctx := errgroup.WithContext(ctx)
	connections := limit.New(maxConnections)
	for _, l := range listeners {
		if l.Addr().Network() != "unix" {
			l = connections.Listen(l)
		}
		group.Go(func() error { return s.serveListener(l) })
	}
	<-ctx.Done()
	stop()
	s.active.Done()
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownGrace)
	defer cancel()
	go func() {
		s.active.Wait()
		time.AfterFunc(responseGrace, cancel)
	}()
	if err := s.http.Shutdown(grace); errors.Is(err, context.DeadlineExceeded) {
		s.log.Warn("closed connections with unfinished requests", "after", shutdownGrace)
	}
	err := group.Wait()
	_ = s.http.Close() // also connections accepted at the last moment
	s.active.Wait()
	return err
}

func (s *Server) serveListener(l net.Listener) error {
	var err error
	switch {
	case l.Addr().Network() == "unix":
		err = s.http.Serve(l)
	case s.http.TLSConfig == nil:
		err = fmt.Errorf("the server has no TLS configuration")
		_ = l.Close()
	default:
		err = s.http.ServeTLS(l, "", "")
	}
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("cannot serve the API on %s: %w", l.Addr(), err)
}

// ListenSocket opens the unix socket at path. Root, and the group picket where it exists, may connect, and are admins. It replaces
// a socket that no agent answers on.
func ListenSocket(path string) (net.Listener, error) {
	if conn, err := net.Dial("unix", path); err == nil {
		_ = conn.Close()
		return nil, fmt.Errorf("cannot listen on %s: another agent answers there", path)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, fmt.Errorf("cannot make the directory of the socket: %w", err)
	}
	if info, err := os.Lstat(path); err == nil && info.Mode()&os.ModeSocket != 0 {
		if err := os.Remove(path); err != nil {
			return nil, fmt.Errorf("cannot replace the old socket: %w", err)
		}
	}
	// The socket must never be there with a wider mode: it is made under another name in a directory of its own.
	private, err := os.MkdirTemp(filepath.Dir(path), ".sock-")
	if err != nil {
		return nil, fmt.Errorf("cannot listen on %s: %w", path, err)
	}
	defer func() { _ = os.RemoveAll(private) }()
	hidden := filepath.Join(private, "s")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: hidden, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("cannot listen on %s: %w", path, err)
	}
	l.SetUnlinkOnClose(false)
	err = os.Chmod(hidden, 0o660)
	if group, lookup := user.LookupGroup("picket"); err == nil && lookup == nil {
		if gid, bad := strconv.Atoi(group.Gid); bad == nil {
			err = os.Chown(hidden, -1, gid)
		}
	}
	if err == nil {
		err = os.Rename(hidden, path)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot listen on %s: %w", path, errors.Join(err, l.Close()))
	}
	return &socketListener{UnixListener: l, path: path}, nil
}

// socketListener removes its socket when it is closed.
type socketListener struct {
	*net.UnixListener
	path string
	once sync.Once
}

func (l *socketListener) Close() error {
	err := l.UnixListener.Close()
	l.once.Do(func() { err = errors.Join(err, os.Remove(l.path)) })
	return err
}
