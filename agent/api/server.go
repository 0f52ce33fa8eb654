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
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/version"

	"github.com/picketd/picket/agent/api/internal/limit"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/manifest/losses"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/anomaly"
	changelog "github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/login"
	"github.com/picketd/picket/internal/protocol/release"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/wavecheck"
)

const (
	// shutdownGrace is how long requests may take to end when the server stops.
	shutdownGrace = 5 * time.Second
	// responseGrace is how long the last responses may take to be sent at shutdown. net/http would wait a second for HTTP/2.
	responseGrace = 100 * time.Millisecond
)

// Options configure a Server.
type Options struct {
	Cache   *cache.Cache
	Backend Backend
	// TLSConfig serves all listeners but unix sockets. It must ask for client certificates and verify those it is given
	// (tls.VerifyClientCertIfGiven with the fleet's CA); nil serves unix sockets only.
	TLSConfig *tls.Config
	// NodeName is the name of this host. Version is the version of picket.
	NodeName string
	Version  string
	// Fleet gives access to the other hosts; nil on a host without a fleet.
	Fleet Fleet
	// PeerHandler serves the requests of other hosts' agents, below /picket/v1/. It is called only for hosts that Fleet.Peer
	// accepts.
	PeerHandler http.Handler
	// Return serves the hosts that have missed a rotation of the authority, and so have no valid certificate. It authenticates them
	// itself. It may be nil.
	Return http.HandlerFunc
	// Door reports whether this host is a door: whether it may write for the fleet and forward its users' requests. nil means yes.
	Door func() bool
	// Healthz and Readyz return an error if the check fails; nil functions report success.
	Healthz func() error
	Readyz  func() error
	Logger  *slog.Logger
	// Audit receives the audit log at level info; nil means Logger.
	Audit *slog.Logger
	// Levels gives access to the fleet level; nil disables its paths.
	Levels Levels
	// Describe returns the name and the doors of the fleet; nil disables its path.
	Describe func() fleetinfo.Info
	// Joiner takes this host into a fleet; nil disables its path.
	Joiner Joiner
	// Recovery finds and recovers missing data, and has the snapshots; nil disables its paths.
	Recovery losses.Service
	// Reset begins to return this host to its state after the installation; nil disables its path.
	Reset func() error
	// Promoter advances rollouts that use waves; nil disables its path.
	Promoter Promoter
	// Daemons gives access to single daemons on this host; nil disables its paths.
	Daemons Daemons
	// JobReport returns the state of a Job on each of its hosts, or NotFound; nil disables its path.
	JobReport func(ctx context.Context, name types.NamespacedName) (*job.Report, error)
	// RunQuery runs the query of a wave check on Prometheus; nil disables its path.
	RunQuery func(ctx context.Context, query string, targets []wavecheck.Target) ([]wavecheck.Result, error)
	// FailureLog returns the last lines of the log of a revision's failed pod on this host; nil disables its path.
	FailureLog func(ctx context.Context, name types.NamespacedName, revision int64) (string, error)
	// FindPushed looks up the tags of a DaemonSet; nil disables its path.
	FindPushed func(ctx context.Context, name types.NamespacedName) (whyinfo.PushedTags, error)
	// Comparison returns the comparison of a DaemonSet's new pod with its old pod on this host; nil disables its path.
	Comparison func(name types.NamespacedName) anomaly.Result
	// History lists the changes of DaemonSets; nil disables its path.
	History func(ctx context.Context) (changelog.List, error)
	// Baseline returns the object that a write is validated against, if old is the stored object; nil means old.
	Baseline func(object, old cache.Object) cache.Object
	// Changes compares the contents of the ConfigMaps in two revisions; nil disables its path.
	Changes func(ds *appsv1.DaemonSet, from, to *appsv1.ControllerRevision) []revisionmeta.Difference
	// Backups exports and restores the stored objects; nil disables its path.
	Backups Backups
	// Images gives access to the images of the fleet; nil disables its paths.
	Images Images
	// RemoveImages removes images from this host, or all unused images if there are no refs, and returns the lines for the user; nil
	// disables its path.
	RemoveImages func(ctx context.Context, refs []string, dryRun bool, author string) ([]string, error)
	// Joins admits hosts that have a token; nil disables its paths.
	Joins Joins
	// Diagnostics gives access to the log and configuration of the agent; nil disables their paths, and those of profiles.
	Diagnostics *Diagnostics
	// Revocations revokes user certificates; nil disables its paths.
	Revocations Revocations
	// Pruner deletes the objects that are in no manifest file any more; nil disables its path.
	Pruner Pruner
	// Confirmations checks that a revocation or the deletion of a host is in effect on other hosts; nil skips the check.
	Confirmations Confirmations
	// Refuse returns an error if a caller's verified certificate is not accepted now. It is called for every request, and may then block
	// until this host has caught up with the fleet. It is also called every second for long-running requests, with open set, and must not
	// block then. If it is nil, only the TLS layer checks certificates.
	Refuse func(ctx context.Context, chain []*x509.Certificate, open bool) error
	// Newer returns details of an object with fields that this version does not know, and nil for all other objects. A nil
	// function means that there are no such objects.
	Newer func(ctx context.Context, resource schema.GroupResource, namespace, name string) (*Newer, error)
	// Vouch annotates a bare pod before it is sent to another host, so that the host may read the pod's Secrets and images. If the pod has
	// ephemeral containers, it vouches only for them. It may be nil.
	Vouch func(node string, pod *corev1.Pod) error
	// PodHosts describes the replication between the hosts of pods. If it is nil, requests do not wait for replication.
	PodHosts PodHosts
	// Keeper returns the host that stores the Leases and Events of clients, or an error if there is none. A nil function means this host.
	Keeper func() (string, error)
	// Leases decides whether the keeper may serve a request for Leases. If it is nil, only RBAC does.
	Leases Leases
	// Partial returns why this host has only some objects of a resource, or "" if it has all. It may be nil.
	Partial func(resource schema.GroupResource) string
	// FleetKnown is closed when the cache has what the hosts report. Reads of such objects wait for it. It may be nil.
	FleetKnown <-chan struct{}
	// PodToken returns the pod of this host that a bearer token was issued to, and those of the wanted audiences that the token has (none
	// wanted: the API's own). It is called for every request of a pod, and every second for its watches, and must not block. If it is nil,
	// no token is accepted.
	PodToken func(token string, audiences []string) (pod *corev1.Pod, matched []string, err error)
	// UserToken returns the user of an ID token, which a door accepts in place of a certificate. It may wait for less than a second. If it
	// is nil, no such token is accepted.
	UserToken func(ctx context.Context, token string) (login.User, error)
	// ObservePod is called after every request on a port for pods, and must not block. It may be nil.
	ObservePod func(PodRequest)
	// ServiceProxy records the watches of this host's Service proxy. It may be nil.
	ServiceProxy *ServiceProxy
}

// Server serves the API of one host. It authenticates and authorizes callers, enforces limits, and routes requests to its handlers.
type Server struct {
	cache     *cache.Cache
	backend   Backend
	fleet     Fleet // nil: no other hosts
	peers     http.Handler
	levels    Levels
	describe  describer
	promoter  Promoter
	daemons   Daemons
	jobReport func(context.Context, types.NamespacedName) (*job.Report, error)
	runQuery  func(context.Context, string, []wavecheck.Target) ([]wavecheck.Result, error)
	changes   func(ds *appsv1.DaemonSet, from, to *appsv1.ControllerRevision) []revisionmeta.Difference
	joiner    Joiner
	recovery  losses.Service
	reset     func() error
	backups   Backups
	joins     Joins
	pruner    Pruner
	node      string

	failureLog   func(ctx context.Context, name types.NamespacedName, revision int64) (string, error)
	findPushed   func(ctx context.Context, name types.NamespacedName) (whyinfo.PushedTags, error)
	comparison   func(name types.NamespacedName) anomaly.Result
	history      func(ctx context.Context) (changelog.List, error)
	removeImages func(ctx context.Context, refs []string, dryRun bool, author string) ([]string, error)
	returns      http.HandlerFunc // Options.Return
	revocations  Revocations
	certificates certificateChecker
	accounts     accountAuthorizer
	podToken     func(token string, audiences []string) (*corev1.Pod, []string, error) // Options.PodToken
	userToken    func(ctx context.Context, token string) (login.User, error)
	observePod   func(PodRequest)

	log        *slog.Logger
	audit      *slog.Logger
	http       *http.Server
	healthz    func() error
	readyz     func() error
	version    version.Info
	partial    func(resource schema.GroupResource) string // Options.Partial
	fleetKnown <-chan struct{}                            // Options.FleetKnown

	hosts      *hostClient
	reader     objectReader
	images     fleetImages
	usage      fleetUsage
	writer     objectWriter
	containers containerHandler
	nodes      nodeDiagnostics
	podLeases  *podLeases

	slots  requestSlots
	bodies *limit.Bodies
	// active counts the running requests, including hijacked connections, which http.Server does not track, plus Serve until shutdown.
	active sync.WaitGroup
}

// New creates a server. The first server of a process also receives the klog output of libraries, as debug messages.
func New(o Options) (*Server, error) {
	if o.Cache == nil || o.Backend == nil {
		return nil, errors.New("cannot create the API server: a Cache and a Backend are required")
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.ObservePod == nil {
		o.ObservePod = func(PodRequest) {}
	}
	o.Cache.IndexLocalPods(o.NodeName)
	o.Audit = cmp.Or(o.Audit, o.Logger).With("node", o.NodeName)
	o.Logger = o.Logger.With("node", o.NodeName)
	h := &hostClient{fleet: o.Fleet, cache: o.Cache, door: o.Door, describe: o.Describe, vouch: o.Vouch, keeper: o.Keeper, leases: o.Leases, confirmations: o.Confirmations, podHosts: o.PodHosts, node: o.NodeName, log: o.Logger}
	slots := requestSlots{inFlight: limit.New(maxInFlight), longRunning: limit.New(maxLongRunning)}
	s := &Server{
		cache: o.Cache, backend: o.Backend, fleet: o.Fleet, peers: o.PeerHandler, levels: o.Levels, describe: o.Describe, promoter: o.Promoter, jobReport: o.JobReport,
		findPushed: o.FindPushed, daemons: o.Daemons,
		runQuery: o.RunQuery, failureLog: o.FailureLog, changes: o.Changes, history: o.History, comparison: o.Comparison, backups: o.Backups, node: o.NodeName,
		log: o.Logger, audit: o.Audit, healthz: o.Healthz, readyz: o.Readyz, version: release.Kubernetes(o.Version), partial: o.Partial,
		fleetKnown: o.FleetKnown, removeImages: o.RemoveImages,
		hosts: h, reader: objectReader{hostClient: h, events: fleetEvents{hostClient: h}},
		usage: fleetUsage{hostClient: h, backend: o.Backend}, images: fleetImages{hostClient: h, local: o.Images},
		writer: objectWriter{hostClient: h, backend: o.Backend, newer: o.Newer, baseline: o.Baseline, proxy: cmp.Or(o.ServiceProxy, &ServiceProxy{})}, containers: containerHandler{backend: o.Backend, log: o.Logger, audit: o.Audit},
		joins: o.Joins, revocations: o.Revocations, certificates: certificateChecker{refuse: o.Refuse},
		accounts: accountAuthorizer{hostClient: h}, podToken: o.PodToken, userToken: o.UserToken, observePod: o.ObservePod,
		pruner: o.Pruner, slots: slots, bodies: limit.NewBodies(), joiner: o.Joiner, returns: o.Return, recovery: o.Recovery, reset: o.Reset,
	}
	s.reader.events.troubledHosts = s.troubledHosts
	s.nodes = nodeDiagnostics{hostClient: h, local: o.Diagnostics}
	s.podLeases = newPodLeases(s)
	s.writer.pods = &podCreator{hostClient: h, pending: map[cache.Key]pendingPod{}}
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
			return nil, errors.New("cannot create the API server: its TLS configuration must verify client certificates")
		}
		s.http.TLSConfig = o.TLSConfig.Clone()
		s.http.TLSConfig.MinVersion = max(tls.VersionTLS13, o.TLSConfig.MinVersion)
		// Otherwise the first listener configures HTTP/2, and a unix socket would leave it half configured for TLS listeners.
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

// ListenSocket opens the unix socket at path. Root and the group picket, if it exists, may connect as admins. It replaces a stale socket.
func ListenSocket(path string) (net.Listener, error) {
	if conn, err := net.Dial("unix", path); err == nil {
		_ = conn.Close()
		return nil, fmt.Errorf("cannot listen on %s: another agent is already listening on this socket", path)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, fmt.Errorf("cannot create the socket directory: %w", err)
	}
	if info, err := os.Lstat(path); err == nil && info.Mode()&os.ModeSocket != 0 {
		if err := os.Remove(path); err != nil {
			return nil, fmt.Errorf("cannot replace the old socket: %w", err)
		}
	}
	// The socket must never be accessible with a wider mode, so it is created in a private directory and then renamed.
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
