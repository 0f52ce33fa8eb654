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
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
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
	cfg      Config
	log      *slog.Logger
	fleet    *fleet.Connection
	loop     *loop
	runtime  core.ContainerRuntime
	images   *imageshare.Exchange
	files    *filesync.Consumer
	metrics  *metrics.Metrics
	redirect podapi.Redirect

	directory *manifest.Directory

	sso            sso.Verifier
	issuersChanged chan struct{}
	pruner         *pruner.Pruner

	failures   health.Failures
	refusals   podapi.Refusals
	configCopy health.Retry // saves the copy of the last valid configuration
	audit      audit.Handler
	accepted   atomic.Pointer[Config] // the last valid configuration, including keys that await a restart

	trust             *trust
	certs             *certManager
	joining           *joining.Host
	server            *api.Server
	listeners         []net.Listener
	metricsServer     *http.Server // metrics and health
	metricsHandler    http.Handler // of metricsServer, without the authentication of metrics.webConfig
	metricsListener   net.Listener
	dashboardListener net.Listener // of the dashboard; nil if it is not served

	leaving  sync.Once
	left     chan struct{} // closed when this host has left the fleet
	leaveErr error         // what Leave returns; set before left is closed

	cleanUps cleanUps
}

// New creates the agent and everything it needs before it runs: directories, the state file, certificates, listeners. It starts and
// stops no pod. After an error it closes everything that it opened.
func New(cfg Config) (*Agent, error) { return newAgent(cfg, realPlatform()) }

// newAgent is New on any platform.
func newAgent(cfg Config, p *platform) (_ *Agent, err error) {
	if err := cfg.CheckWebConfig(); err != nil {
		return nil, err
	}
	cfg.runsOn = p
	cfg.address = cfg.startAddress()
	a := &Agent{cfg: cfg, log: cfg.Logger.With("node", cfg.Node.Name), left: make(chan struct{})}
	a.log = a.failures.Watch(a.log)
	defer func() {
		if err != nil {
			a.cleanUps.run(a.log)
		}
	}()
	if err := a.makeDirectories(); err != nil {
		return nil, err
	}
	if a.trust, err = newTrust(cfg, a.log); err != nil {
		return nil, err
	}
	db, err := openStateFile(&cfg, a.trust)
	if err != nil {
		return nil, err
	}
	a.cfg = cfg
	a.accepted.Store(&cfg)
	a.cleanUps.add("state file", db.Close)
	if a.fleet, err = openFleet(cfg, a.log, db, a.trust.identity, time.Now); err != nil {
		return nil, err
	}
	a.images = a.newImageShare()
	a.cleanUps.add("image sharing", a.images.Close)
	runtimeConfig := cfg.runtimeConfig(a.log)
	podRanges := &bridge.Ranges{Join: func() []string { return a.accepted.Load().Cluster.Join }}
	runtimeConfig.Peers, runtimeConfig.PodRanges = a.images, podRanges.Get
	a.redirect = p.newRedirect(runtimeConfig)
	if a.runtime, err = p.newRuntime(runtimeConfig); err != nil {
		return nil, err
	}
	a.cleanUps.add("containerd client", a.runtime.Close)
	if a.loop, err = newLoop(cfg, a.log, db, a.runtime, a.fleet); err != nil {
		return nil, err
	}
	podRanges.Loaded(a.loop.Env)
	a.loop.podRanges.InterfaceAddrs = p.interfaceAddrs
	a.loop.levels.Founding.Single = a.trust.own != "" && time.Since(a.loop.State.Created).Abs() < freshStateAge
	a.certs = &certManager{cfg: cfg, log: a.log, loop: a.loop, fleet: a.fleet, trust: a.trust}
	a.joining = newJoining(a)
	a.trust.reportTo(a.loop.Warn)
	a.reportIgnoredKeys()
	a.reportFleetKept()
	a.cleanUps.add("counters of pods", a.loop.rollout.Comparison.Close)
	a.prepareManifests(slog.New(&a.audit)) // beginAudit fills in the handler
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	a.metrics = metrics.New(registry, cfg.Version, a.snapshot)
	a.loop.rollout.ObservePlan = a.metrics.ObservePlan
	if err := a.openListeners(); err != nil {
		return nil, err
	}
	if err := a.joinFleet(); err != nil {
		return nil, err
	}
	if err := a.configCopy.Do(cfg.saveCopy); err != nil {
		a.loop.Warn(reasons.ConfigurationNotKept, err)
	}
	a.metricsServer = metrics.NewServer(metrics.Content{
		Metrics: registry, Kubernetes: a.kubernetesMetrics(), Members: a.fleet.Members, Node: a.loop.NodeObject, Live: a.liveChecks(), Ready: a.readyChecks(),
		Pods: annotatedPods(a.loop),
	}, a.log)
	a.metricsHandler = a.metricsServer.Handler
	return a, nil
}

// prepareManifests creates the reader of the manifests directory, and the pruner of its objects.
func (a *Agent) prepareManifests(audit *slog.Logger) {
	a.loop.fileSync.Audit = audit
	a.loop.fileSync.Claims = filesync.Claims{Directory: a.cfg.Manifests, History: a.loop.changelog}
	a.files = filesync.NewConsumer(a.loop.fileSync)
	a.directory = manifest.NewDirectory(manifest.DirectoryConfig{Path: a.cfg.Manifests, Recursive: a.cfg.ManifestsRecursive, Consumer: a.files, Logger: a.log})
	a.pruner = &pruner.Pruner{Env: a.loop.Env, Specs: a.loop.specs, Hosts: a.loop.hosts, Progress: a.loop.progress, Files: a.files, Directory: a.directory, Audit: audit}
}

// makeDirectories creates the agent's directories. The data directory is private because it holds Secrets.
func (a *Agent) makeDirectories() error {
	for _, dir := range []struct {
		key, path string
		mode      os.FileMode
	}{{"dataDir", a.cfg.DataDir, 0o700}, {"dataDir", a.cfg.data().podsDir(), 0o700}, {"runDir", a.cfg.RunDir, 0o755}} {
		if err := os.MkdirAll(dir.path, dir.mode); err != nil {
			return fmt.Errorf("cannot create %s: %w", dir.key, err)
		}
	}
	if err := os.MkdirAll(a.cfg.Manifests, 0o755); err != nil {
		a.log.Warn("cannot create the missing manifests directory", "error", err)
	}
	if err := os.Chmod(a.cfg.DataDir, 0o700); err != nil {
		return fmt.Errorf("cannot restrict the permissions of dataDir: %w", err)
	}
	return nil
}

// openListeners opens all listeners. New calls it, so that picketd fails at startup if a port is in use.
func (a *Agent) openListeners() (err error) {
	open := func(key, network, address string) (l net.Listener) {
		if err != nil {
			return nil
		}
		if l, err = a.cfg.platform().listen(context.Background(), network, address); err != nil {
			err = fmt.Errorf("%s: %w", key, err)
			return nil
		}
		a.cleanUps.add(key, func() error { return closeListener(l) })
		return l
	}
	a.listeners = []net.Listener{open("api.socket", "unix", a.cfg.API.Socket), open("api.listen", "tcp", a.cfg.API.Listen)}
	a.metricsListener = open("metrics.listen", "tcp", a.cfg.Metrics.Listen)
	if a.cfg.Dashboard.Listen != "" {
		a.dashboardListener = open("dashboard.listen", "tcp", a.cfg.Dashboard.Listen)
	}
	return err
}

// joinFleet joins the fleet and creates the API server. From now on gossip announces the API's address, and other hosts may connect.
func (a *Agent) joinFleet() (err error) {
	p := a.cfg.platform()
	a.fleet.Wire.Transport, a.fleet.Wire.Dial = p.newTransport(), p.dial
	a.cleanUps.add("cluster", a.fleet.Close)
	if err := a.fleet.Join(advertisedAPI(a.cfg, a.listeners[1].Addr())); err != nil {
		return err
	}
	b := &backend{Meter: usage.NewMeter(a.loop.Env, a.runtime), loop: a.loop, runtime: a.runtime, podLogs: a.cfg.Runtime.PodLogs}
	var podToken func(string, []string) (*corev1.Pod, []string, error)
	if issuer := a.loop.Defaults.Issuer; issuer != nil {
		podToken = issuer.Verify
	}
	a.issuersChanged = make(chan struct{}, 1)
	a.sso.Outbound = p.outbound(a.cfg.Runtime)
	a.setIssuers(a.cfg.OIDC)
	a.server, err = api.New(api.Options{
		Pruner: a.pruner, FleetKnown: a.loop.fleetKnown,
		Cache: a.loop.Cache, Backend: b, TLSConfig: a.trust.tlsConfig(), PodToken: podToken, UserToken: a.sso.Verify,
		Diagnostics: &api.Diagnostics{Log: a.cfg.StoredLog, Config: func() any { return a.accepted.Load() }},
		ObservePod:  func(r api.PodRequest) { a.metrics.ObservePodRequest(r); a.refusals.Observe(r) },
		NodeName:    a.cfg.Node.Name, Version: a.cfg.Version, Logger: a.cfg.Logger, Audit: a.beginAudit(),
		Fleet: fleetAPI{Connection: a.fleet, Agent: a}, PeerHandler: p.peerHandler(a), Door: a.fleet.SelfIsDoor,
		Describe: (&fleet.Describer{Fleet: a.fleet}).Describe,
		Healthz:  combineChecks(a.liveChecks()), Readyz: combineChecks(a.readyChecks()), Levels: b, Promoter: b, Backups: b, Images: b, Newer: b.newerHosts, Partial: a.fleet.PartialWarning, Vouch: a.fleet.Vouch,
		Joins: a.loop.admission, Revocations: b, Confirmations: fleet.Confirmations{Fleet: a.fleet}, Refuse: a.fleet.RefuseCaller, Keeper: a.loop.leases.Keeper.Host,
		Joiner: a.joining, Return: a.followDoor().ServeReturn, ServiceProxy: &a.loop.services.Proxy, Leases: &a.loop.leases.Access,
		PodHosts: fleet.PodHosts{Fleet: a.fleet}, JobReport: b.jobReport, RunQuery: b.runQuery, FailureLog: b.failureLog, Recovery: a.loop.recovery, Reset: a.beginReset,
		Baseline: b.baseline, Changes: b.changes, History: a.loop.changelog.List, Comparison: a.loop.rollout.Comparison.Result,
		RemoveImages: a.loop.removal.Remove,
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
	defer a.cleanUps.run(a.log)
	group, ctx := errgroup.WithContext(ctx)
	endpoint := a.podEndpoint()
	endpoint.Prepare(ctx)
	group.Go(func() error { a.loop.run(ctx); return nil })
	group.Go(func() error { a.loop.learnFleet(ctx); return nil })
	group.Go(func() error {
		// A manifest file that is new on this host must not restore content that the fleet has replaced since.
		if !a.fleet.CatchUp.Wait(ctx, cluster.ContentsPresent) {
			a.log.Warn("no other host has responded yet; continuing with the local state")
		}
		a.loop.levels.Founding.WaitForTurn(ctx)
		_ = a.loop.Do(ctx, func() error { // before the files, which are merged into the existing objects
			if err := a.loop.levels.Founding.Ensure(); err != nil {
				a.loop.Warn(reasons.FleetNotInitialized, err) // the next write retries
			}
			a.loop.archive.RecoverArchived()
			return nil
		})
		a.cfg.platform().watchManifests(a.directory, ctx)
		return nil
	})
	group.Go(func() error {
		a.loop.fileSync.RescanAfterDeletions(ctx, a.directory)
		return nil
	})
	for _, j := range a.periodicTasks() {
		group.Go(func() error { return j.repeat(ctx) })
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
	group.Go(func() error { return a.joining.Run(ctx) })
	group.Go(func() error { return a.serveMetrics(ctx) })
	group.Go(func() error { endpoint.Run(ctx); return nil })
	if a.dashboardListener != nil {
		d := dashboardServer{config: a.cfg.Dashboard, node: a.cfg.Node.Name, api: a.server, log: a.log}
		group.Go(func() error { return d.serve(ctx, a.dashboardListener, a.trust.tlsConfig()) })
	}
	a.log.Info("picketd started", "version", a.cfg.Version, "api", a.cfg.API.Listen, "socket", a.cfg.API.Socket, "metrics", a.cfg.Metrics.Listen, "manifests", a.cfg.Manifests)
	ready()
	err := group.Wait()
	switch {
	case a.joining.IsResetting():
		return a.reset(context.WithoutCancel(ctx))
	case errors.Is(err, ErrLeft):
		a.log.Info("picketd is stopping: this host has left the fleet")
	case errors.Is(err, ErrRestart):
		a.log.Info("picketd is restarting with the fleet's certificates; containers keep running")
	case a.loop.hosts.Status.GoingDown:
		a.log.Info("picketd is stopping: the host is shutting down")
	default:
		a.log.Info("picketd is stopping; containers keep running")
	}
	return err
}

// podEndpoint returns the endpoint at which the pods of this host reach the API.
func (a *Agent) podEndpoint() *podapi.Endpoint {
	l, failed := a.loop, false
	report := func(ctx context.Context, s podapi.Status) {
		err := s.Err
		if err == nil && !failed {
			return
		}
		if failed = err != nil; failed {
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
			l.hosts.SetProblem(condition.PodAPIUnavailable, reasons.SetupFailed, nodes.MessageOf(err))
			return nil
		})
	}
	sources := a.kubernetesMetrics()
	sources.Containers = usage.NewMeter(a.loop.Env, a.runtime).BasicContainers // enough for /stats/summary
	sources.Storage = (&usage.StorageMeter{Env: l.Env, Pods: l.localPods.Pods.Config}).Storage
	kubelet := metrics.NewKubeletHandler(sources, a.cfg.DataDir, a.metricsHandler)
	serve := func(ctx context.Context, l net.Listener, config *tls.Config) error {
		podapi.AwaitAdoption(ctx, a.loop.localPods.AdoptionDone)
		return a.server.ServePods(ctx, l, config, kubelet)
	}
	return &podapi.Endpoint{
		Issuer: l.Defaults.Issuer, Redirect: a.redirect, Port: podapi.ListenPort, Kubelet: a.kubeletAPI(kubelet),
		Listen: a.cfg.platform().listen, Serve: serve, Report: report,
	}
}

// kubeletAPI returns the server of the kubelet's read API.
func (a *Agent) kubeletAPI(content http.Handler) *podapi.Kubelet {
	return &podapi.Kubelet{
		Address: ":" + strconv.Itoa(api.KubeletPort), Installed: a.cfg.platform().kubeletFiles, Listen: a.cfg.platform().listen,
		Serve: func(ctx context.Context, l net.Listener, config *tls.Config) error {
			podapi.AwaitAdoption(ctx, a.loop.localPods.AdoptionDone)
			return a.server.ServeKubelet(ctx, l, config, content)
		},
		Notify: a.notify,
	}
}

// notify logs a message, and records it as a Normal event of the Node.
func (a *Agent) notify(reason, message string) {
	a.log.Info(message)
	a.loop.Events.Record(a.loop.Node.Reference(), corev1.EventTypeNormal, reason, message)
}

// Alive returns an error if the agent's loop is stuck, and a restart can help. That is not so while a disk hangs.
func (a *Agent) Alive() error {
	if a.loop.Stall.Load() != nil || a.joining.IsResetting() {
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
func (a *Agent) FleetSize() int { return len(a.fleet.Roster.All()) }

// Summary returns the line that systemctl status shows.
func (a *Agent) Summary() string {
	s := a.snapshot()
	ready, all := 0, 0
	for _, p := range s.Pods {
		if !pods.IsDaemon(p) && pods.IsFinished(p) {
			continue
		}
		all++
		if podReady(p) {
			ready++
		}
	}
	text := fmt.Sprintf("%d DaemonSets, %d of %d pods ready", a.loop.Cache.Len(objects.ResourceDaemonSets), ready, all)
	if missing := a.fleet.Membership.Stats().Missing; missing > 0 {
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

func podReady(p *corev1.Pod) bool {
	return statusof.Pod(p, corev1.PodReady).Status == corev1.ConditionTrue
}

// cleanUps release resources in reverse order, also after a partially failed start.
type cleanUps []cleanUp

type cleanUp struct {
	name string
	run  func() error
}

func (c *cleanUps) add(name string, run func() error) { *c = append(*c, cleanUp{name, run}) }

func (c *cleanUps) run(log *slog.Logger) {
	for _, last := range slices.Backward(*c) {
		if err := last.run(); err != nil {
			log.Warn("cleanup failed", "what", last.name, "error", err)
		}
	}
	*c = nil
}

// beginAudit opens the audit log. It logs one line now, and one when the agent stops.
func (a *Agent) beginAudit() *slog.Logger {
	if file := a.cfg.Audit.File; file != "" {
		_ = os.MkdirAll(filepath.Dir(file), 0o755) // writing the first line reports a failure
	}
	log := audit.NewLogger(a.cfg.Logger, a.cfg.Audit.File, a.cfg.Audit.Format, a.metrics.AuditMissing, a.loop.Warn)
	own := log.With("node", a.cfg.Node.Name)
	a.audit = own.Handler().(audit.Handler)
	own.Info("audit", "auditing", "begins", "version", a.cfg.Version)
	a.cleanUps.add("audit log", func() error { own.Info("audit", "auditing", "ends"); return nil })
	return log
}
