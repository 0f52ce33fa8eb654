package agent

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/filesync/pruner"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/host/health"
	"github.com/picketd/picket/agent/internal/host/usage"
	"github.com/picketd/picket/agent/internal/images/imageshare"
	"github.com/picketd/picket/agent/internal/metrics"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/network/bridge"
	"github.com/picketd/picket/agent/internal/podapi"
	"github.com/picketd/picket/agent/internal/trust/audit"
	"github.com/picketd/picket/agent/internal/trust/joining"
	"github.com/picketd/picket/agent/internal/trust/sso"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/statusof"
)

// freshStateAge is the age up to which the state of a standalone host counts as a new installation.
const freshStateAge = time.Minute

// stuckAfter is how long one round of the loop may take before the liveness check fails. The loop waits for the disk and, with a timeout,
// for containerd, but never for the network.
const stuckAfter = time.Minute

// Agent is one host's agent, from New to the end of Run.
type Agent struct {
	Config   Config
	Log      *slog.Logger
	Fleet    *fleet.Connection
	Loop     *Loop
	runtime  core.ContainerRuntime
	images   *imageshare.Exchange
	files    *filesync.Consumer
	Metrics  *metrics.Metrics
	redirect podapi.Redirect

	Directory *manifest.Directory

	sso            sso.Verifier
	issuersChanged chan struct{}
	Pruner         *pruner.Pruner

	failures   health.Failures
	Refusals   podapi.Refusals
	configCopy health.Retry // saves the copy of the last valid configuration
	audit      audit.Handler
	Accepted   atomic.Pointer[Config] // the last valid configuration, including keys that await a restart

	Trust             *Trust
	Certs             *certManager
	Joining           *joining.Host
	server            *api.Server
	listeners         []net.Listener
	MetricsServer     *http.Server // metrics and health
	MetricsHandler    http.Handler // of MetricsServer, without the authentication of metrics.webConfig
	withheld          metrics.Withheld
	MetricsListener   net.Listener
	DashboardListener net.Listener // of the dashboard; nil if it is not served

	leaving  sync.Once
	left     chan struct{} // closed when this host has left the fleet
	leaveErr error         // what Leave returns; set before left is closed

	CleanUps cleanUps
}

// New creates the agent and everything it needs before it runs: directories, the state file, certificates, listeners. It starts and
// stops no pod. After an error it closes everything that it opened.
func New(cfg Config) (*Agent, error) { return NewOn(cfg, RealPlatform()) }

// NewOn is New on any platform.
func NewOn(cfg Config, p *Platform) (_ *Agent, err error) {
	if err := cfg.CheckWebConfig(); err != nil {
		return nil, err
	}
	cfg.runsOn = p
	cfg.address = cfg.startAddress()
	a := &Agent{Config: cfg, Log: cfg.Logger.With("node", cfg.Node.Name), left: make(chan struct{})}
	a.Log = a.failures.Watch(a.Log)
	defer func() {
		if err != nil {
			a.CleanUps.Run(a.Log)
		}
	}()
	if err := a.makeDirectories(); err != nil {
		return nil, err
	}
	a.Trust, err = NewTrust(cfg, a.Log)
	if err != nil {
		return nil, err
	}
	db, err := OpenStateFile(&cfg, a.Trust)
	if err != nil {
		return nil, err
	}
	a.Config = cfg
	a.Accepted.Store(&cfg)
	a.CleanUps.add("state file", db.Close)
	a.Fleet, err = OpenFleet(cfg, a.Log, db, a.Trust.Identity, time.Now)
	if err != nil {
		return nil, err
	}
	a.images = a.newImageShare()
	a.CleanUps.add("image sharing", a.images.Close)
	runtimeConfig := cfg.runtimeConfig(a.Log)
	podRanges := &bridge.Ranges{Join: func() []string { return a.Accepted.Load().Cluster.Join }}
	runtimeConfig.Peers, runtimeConfig.PodRanges = a.images, podRanges.Get
	a.redirect = p.NewRedirect(runtimeConfig)
	a.runtime, err = p.NewRuntime(runtimeConfig)
	if err != nil {
		return nil, err
	}
	a.CleanUps.add("containerd client", a.runtime.Close)
	a.Loop, err = NewLoop(cfg, a.Log, db, a.runtime, a.Fleet)
	if err != nil {
		return nil, err
	}
	podRanges.Loaded(a.Loop.Env)
	a.Loop.PodRanges.InterfaceAddrs = p.InterfaceAddrs
	a.Loop.Levels.Founding.Single = a.Trust.own != "" && time.Since(a.Loop.State.Created).Abs() < freshStateAge
	a.Certs = &certManager{cfg: cfg, log: a.Log, loop: a.Loop, fleet: a.Fleet, trust: a.Trust}
	a.Joining = newJoining(a)
	a.Trust.ReportTo(a.Loop.Warn)
	a.reportIgnoredKeys()
	a.reportFleetKept()
	a.CleanUps.add("counters of pods", a.Loop.Rollout.Comparison.Close)
	a.PrepareManifests(slog.New(&a.audit)) // beginAudit fills in the handler
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	a.Metrics = metrics.New(registry, cfg.Version, a.snapshot)
	a.Loop.Rollout.ObservePlan = a.Metrics.ObservePlan
	if err := a.openListeners(); err != nil {
		return nil, err
	}
	if err := a.joinFleet(); err != nil {
		return nil, err
	}
	if err := a.configCopy.Do(cfg.saveCopy); err != nil {
		a.Loop.Warn(reasons.ConfigurationNotKept, err)
	}
	a.MetricsServer = metrics.NewServer(metrics.Content{
		Metrics: registry, Kubernetes: a.kubernetesMetrics(), Members: a.Fleet.Members, Node: a.Loop.NodeObject, Live: a.liveChecks(), Ready: a.readyChecks(),
		Pods: annotatedPods(a.Loop), HasLoggedIn: cfg.Metrics.hasLoggedIn, Withheld: &a.withheld,
	}, a.Log)
	a.MetricsHandler = a.MetricsServer.Handler
	return a, nil
}

// PrepareManifests creates the reader of the manifests directory, and the pruner of its objects.
func (a *Agent) PrepareManifests(audit *slog.Logger) {
	a.Loop.FileSync.Audit = audit
	a.Loop.FileSync.Claims = filesync.Claims{Directory: a.Config.Manifests, History: a.Loop.Changelog}
	a.files = filesync.NewConsumer(a.Loop.FileSync)
	a.Directory = manifest.NewDirectory(manifest.DirectoryConfig{Path: a.Config.Manifests, Recursive: a.Config.ManifestsRecursive, Consumer: a.files, Logger: a.Log})
	a.Pruner = &pruner.Pruner{Env: a.Loop.Env, Specs: a.Loop.Specs, Hosts: a.Loop.Hosts, Progress: a.Loop.Progress, Files: a.files, Directory: a.Directory, Audit: audit}
}

// openListeners opens all listeners. New calls it, so that picketd fails at startup if a port is in use.
func (a *Agent) openListeners() (err error) {
	open := func(key, network, address string) (l net.Listener) {
		if err != nil {
			return nil
		}
		l, err = a.Config.platform().Listen(context.Background(), network, address)
		if err != nil {
			err = fmt.Errorf("%s: %w", key, err)
			return nil
		}
		a.CleanUps.add(key, func() error { return closeListener(l) })
		return l
	}
	a.listeners = []net.Listener{open("api.socket", "unix", a.Config.API.Socket), open("api.listen", "tcp", a.Config.API.Listen)}
	a.MetricsListener = open("metrics.listen", "tcp", a.Config.Metrics.Listen)
	if a.Config.Dashboard.Listen != "" {
		a.DashboardListener = open("dashboard.listen", "tcp", a.Config.Dashboard.Listen)
	}
	return err
}

// joinFleet joins the fleet and creates the API server. From now on gossip announces the API's address, and other hosts may connect.
func (a *Agent) joinFleet() (err error) {
	p := a.Config.platform()
	a.Fleet.Wire.Transport, a.Fleet.Wire.Dial = p.NewTransport(), p.Dial
	a.CleanUps.add("cluster", a.Fleet.Close)
	if err := a.Fleet.Join(advertisedAPI(a.Config, a.listeners[1].Addr())); err != nil {
		return err
	}
	b := &Backend{Meter: usage.NewMeter(a.Loop.Env, a.runtime), Loop: a.Loop, Runtime: a.runtime, PodLogs: a.Config.Runtime.PodLogs}
	var podToken func(string, []string) (*corev1.Pod, []string, error)
	if issuer := a.Loop.Defaults.Issuer; issuer != nil {
		podToken = issuer.Verify
	}
	a.issuersChanged = make(chan struct{}, 1)
	a.sso.Outbound = p.Outbound(a.Config.Runtime)
	a.setIssuers(a.Config.OIDC)
	a.server, err = api.New(api.Options{
		Pruner: a.Pruner, FleetKnown: a.Loop.fleetKnown,
		Cache: a.Loop.Cache, Backend: b, TLSConfig: a.Trust.tlsConfig(), PodToken: podToken, UserToken: a.sso.Verify,
		Diagnostics: &api.Diagnostics{Log: a.Config.StoredLog, Config: func() any { return a.Accepted.Load() }},
		ObservePod:  func(r api.PodRequest) { a.Metrics.ObservePodRequest(r); a.Refusals.Observe(r) },
		NodeName:    a.Config.Node.Name, Version: a.Config.Version, Logger: a.Config.Logger, Audit: a.beginAudit(),
		Fleet: fleetAPI{Connection: a.Fleet, Agent: a}, PeerHandler: p.PeerHandler(a), Door: a.Fleet.SelfIsDoor,
		Describe: (&fleet.Describer{Fleet: a.Fleet}).Describe,
		Healthz:  combineChecks(a.liveChecks()), Readyz: combineChecks(a.readyChecks()), Levels: b, Promoter: b, Backups: b, Images: b, Newer: b.NewerHosts, Partial: a.Fleet.PartialWarning, Vouch: a.Fleet.Vouch,
		Joins: a.Loop.Admission, Revocations: b, Confirmations: fleet.Confirmations{Fleet: a.Fleet}, Refuse: a.Fleet.RefuseCaller, Keeper: a.Loop.Leases.Keeper.Host,
		Joiner: a.Joining, Return: a.FollowDoor().ServeReturn, ServiceProxy: &a.Loop.Services.Proxy, Leases: &a.Loop.Leases.Access,
		PodHosts: fleet.PodHosts{Fleet: a.Fleet}, JobReport: b.JobReport, RunQuery: b.RunQuery, FailureLog: b.failureLog, Recovery: a.Loop.Recovery, Reset: a.beginReset,
		Baseline: b.baseline, Changes: b.changes, History: a.Loop.Changelog.List, Comparison: a.Loop.Rollout.Comparison.Result,
		Daemons:      b,
		FindPushed:   a.Loop.Tags.FindPushed,
		RemoveImages: a.Loop.Removal.Remove,
	})
	return err
}

type fleetAPI struct {
	*fleet.Connection
	*Agent
}

// closeListener closes a listener, which its server may have closed before.
func closeListener(l net.Listener) error {
	if err := l.Close(); err != nil && !errors.Is(err, net.ErrClosed) && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// Run runs the agent until ctx is done; containers keep running. It calls ready once the API is served. It returns ErrLeft if Leave has
// removed the host from the fleet, and ErrRestart if the host has entered a fleet or was reset.
func (a *Agent) Run(ctx context.Context, ready func()) error {
	defer a.CleanUps.Run(a.Log)
	group, ctx := errgroup.WithContext(ctx)
	endpoint := a.podEndpoint()
	endpoint.Prepare(ctx)
	group.Go(func() error { a.Loop.Run(ctx); return nil })
	group.Go(func() error { a.Loop.learnFleet(ctx); return nil })
	group.Go(func() error {
		// A manifest file that is new on this host must not restore content that the fleet has replaced since.
		if !a.Fleet.CatchUp.Wait(ctx, cluster.ContentsPresent) {
			a.Log.Warn("no other host has responded yet; continuing with the local state")
		}
		a.Loop.Levels.Founding.WaitForTurn(ctx)
		_ = a.Loop.Do(ctx, func() error { // before the files, which are merged into the existing objects
			if err := a.Loop.Levels.Founding.Ensure(); err != nil {
				a.Loop.Warn(reasons.FleetNotInitialized, err) // the next write retries
			}
			a.Loop.Archive.RecoverArchived()
			return nil
		})
		a.Loop.Levels.WaitWhileHeld(ctx)
		a.Config.platform().WatchManifests(a.Directory, ctx)
		return nil
	})
	group.Go(func() error {
		a.Loop.FileSync.RescanAfterDeletions(ctx, a.Directory)
		return nil
	})
	for _, j := range a.periodicTasks() {
		group.Go(func() error { return j.Repeat(ctx) })
	}
	group.Go(func() error {
		select {
		case <-a.left:
			return ErrLeft
		case <-ctx.Done():
			return nil
		}
	})
	group.Go(func() error { return a.server.Serve(ctx, a.listeners...) })
	group.Go(func() error { return a.Joining.Run(ctx) })
	group.Go(func() error { return a.ServeMetrics(ctx) })
	group.Go(func() error { endpoint.Run(ctx); return nil })
	if a.DashboardListener != nil {
		d := dashboardServer{config: a.Config.Dashboard, node: a.Config.Node.Name, api: a.server, log: a.Log}
		group.Go(func() error { return d.serve(ctx, a.DashboardListener, a.Trust.tlsConfig()) })
	}
	a.Log.Info("picketd started", "version", a.Config.Version, "api", a.Config.API.Listen, "socket", a.Config.API.Socket, "metrics", a.Config.Metrics.Listen, "manifests", a.Config.Manifests)
	ready()
	err := group.Wait()
	switch {
	case a.Joining.IsResetting():
		return a.reset(context.WithoutCancel(ctx))
	case errors.Is(err, ErrLeft):
		a.Log.Info("picketd is stopping: this host has left the fleet")
	case errors.Is(err, ErrRestart):
		a.Log.Info("picketd is restarting with the fleet's certificates; containers keep running")
	case a.Loop.Hosts.Status.GoingDown:
		a.Log.Info("picketd is stopping: the host is shutting down")
	default:
		a.Log.Info("picketd is stopping; containers keep running")
	}
	return err
}

// podEndpoint returns the endpoint at which the pods of this host reach the API.
func (a *Agent) podEndpoint() *podapi.Endpoint {
	l, failed := a.Loop, false
	report := func(ctx context.Context, s podapi.Status) {
		err := s.Err
		if err == nil && !failed {
			return
		}
		failed = err != nil
		if failed {
			err = fmt.Errorf("podAPI.address: %w", err)
		}
		if s.Harmless {
			a.notify(reasons.PodAPINotServed, err.Error())
			err = nil
		} else if failed {
			l.Warn(reasons.PodAPIUnavailable, err)
		}
		_ = l.Do(ctx, func() error { // it fails only when the loop has ended
			l.Defaults.PublishAll() // the keys may have been loaded only now
			l.Hosts.SetProblem(condition.PodAPIUnavailable, reasons.SetupFailed, nodes.MessageOf(err))
			return nil
		})
	}
	sources := a.kubernetesMetrics()
	sources.Containers = usage.NewMeter(a.Loop.Env, a.runtime).BasicContainers // enough for /stats/summary
	sources.Storage = (&usage.StorageMeter{Env: l.Env, Pods: l.LocalPods.Pods.Config}).Storage
	kubelet := metrics.NewKubeletHandler(sources, a.Config.DataDir, a.MetricsHandler)
	serve := func(ctx context.Context, l net.Listener, config *tls.Config) error {
		podapi.AwaitAdoption(ctx, a.Loop.LocalPods.AdoptionDone)
		return a.server.ServePods(ctx, l, config, kubelet)
	}
	return &podapi.Endpoint{
		Issuer: l.Defaults.Issuer, Redirect: a.redirect, Port: podapi.ListenPort, Kubelet: a.kubeletAPI(kubelet),
		Listen: a.Config.platform().Listen, Serve: serve, Report: report,
	}
}

// kubeletAPI returns the server of the kubelet's read API.
func (a *Agent) kubeletAPI(content http.Handler) *podapi.Kubelet {
	return &podapi.Kubelet{
		Address: ":" + strconv.Itoa(api.KubeletPort), Installed: a.Config.platform().kubeletFiles, Listen: a.Config.platform().Listen,
		Serve: func(ctx context.Context, l net.Listener, config *tls.Config) error {
			podapi.AwaitAdoption(ctx, a.Loop.LocalPods.AdoptionDone)
			return a.server.ServeKubelet(ctx, l, config, content)
		},
		Notify: a.notify,
	}
}

// notify logs a message, and records it as a Normal event of the Node.
func (a *Agent) notify(reason, message string) {
	a.Log.Info(message)
	a.Loop.Events.Record(a.Loop.Node.Reference(), corev1.EventTypeNormal, reason, message)
}

// Alive returns an error if the agent's loop is stuck, and a restart can help. That is not so while a disk hangs.
func (a *Agent) Alive() error {
	if a.Loop.Stall.Load() != nil || a.Joining.IsResetting() {
		return nil
	}
	for _, c := range a.liveChecks() {
		if err := c.Check(context.Background()); err != nil {
			return err
		}
	}
	return nil
}

// FleetSize returns the number of hosts in the member list, including those that have left.
func (a *Agent) FleetSize() int { return len(a.Fleet.Roster.All()) }

// Summary returns the line that systemctl status shows.
func (a *Agent) Summary() string {
	s := a.snapshot()
	ready, all := 0, 0
	for _, p := range s.Pods {
		if !pods.IsDaemon(p) && pods.IsFinished(p) {
			continue
		}
		all++
		if PodReady(p) {
			ready++
		}
	}
	text := fmt.Sprintf("%d DaemonSets, %d of %d pods ready", a.Loop.Cache.Len(objects.ResourceDaemonSets), ready, all)
	if missing := a.Fleet.Membership.Stats().Missing; missing > 0 {
		text += fmt.Sprintf("; %d hosts are unreachable", missing)
	}
	if !s.ContainerdUp {
		text += "; containerd does not answer"
	}
	failing := 0
	for _, n := range s.ManifestErrors {
		if n > 0 {
			failing++
		}
	}
	if failing > 0 {
		text += fmt.Sprintf("; %d manifest files have errors", failing)
	}
	return text
}

// PodReady reports whether a pod has the condition Ready.
func PodReady(p *corev1.Pod) bool {
	return statusof.Pod(p, corev1.PodReady).Status == corev1.ConditionTrue
}

// cleanUps release resources in reverse order, also after a partially failed start.
type cleanUps []cleanUp

type cleanUp struct {
	name string
	run  func() error
}

func (c *cleanUps) add(name string, run func() error) { *c = append(*c, cleanUp{name, run}) }

func (c *cleanUps) Run(log *slog.Logger) {
	for _, last := range slices.Backward(*c) {
		if err := last.run(); err != nil {
			log.Warn("cleanup failed", "what", last.name, "error", err)
		}
	}
	*c = nil
}

// beginAudit opens the audit log. It logs one line now, and one when the agent stops.
func (a *Agent) beginAudit() *slog.Logger {
	if file := a.Config.Audit.File; file != "" {
		_ = os.MkdirAll(filepath.Dir(file), 0o755) // writing the first line reports a failure
	}
	log := audit.NewLogger(a.Config.Logger, a.Config.Audit.File, a.Config.Audit.Format, a.Metrics.AuditMissing, a.Loop.Warn)
	own := log.With("node", a.Config.Node.Name)
	a.audit = own.Handler().(audit.Handler)
	own.Info("audit", "auditing", "begins", "version", a.Config.Version)
	a.CleanUps.add("audit log", func() error { own.Info("audit", "auditing", "ends"); return nil })
	return log
}
