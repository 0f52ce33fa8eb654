package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	goruntime "runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"
	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/localpods"
	"github.com/picketd/picket/agent/internal/host/ownnode"
	"github.com/picketd/picket/agent/internal/host/progress"
	"github.com/picketd/picket/agent/internal/host/reboot"
	"github.com/picketd/picket/agent/internal/host/secrets"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/images/removal"
	"github.com/picketd/picket/agent/internal/images/tags"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/agent/internal/network/podranges"
	"github.com/picketd/picket/agent/internal/network/services"
	"github.com/picketd/picket/agent/internal/podapi"
	"github.com/picketd/picket/agent/internal/store/archive"
	"github.com/picketd/picket/agent/internal/store/changelog"
	"github.com/picketd/picket/agent/internal/store/compactor"
	"github.com/picketd/picket/agent/internal/store/conflicts"
	"github.com/picketd/picket/agent/internal/store/leases"
	"github.com/picketd/picket/agent/internal/store/levels"
	"github.com/picketd/picket/agent/internal/store/recovery"
	"github.com/picketd/picket/agent/internal/store/registry"
	"github.com/picketd/picket/agent/internal/store/signer"
	"github.com/picketd/picket/agent/internal/trust/admission"
	"github.com/picketd/picket/agent/internal/trust/revocations"
	"github.com/picketd/picket/agent/internal/workload/jobs"
	"github.com/picketd/picket/agent/internal/workload/rollout"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/runtime"
)

// loop is the goroutine that owns the agent's state. Each subject has a Manager in its own package, which uses only the managers above it
// in this list. The loop waits for events, calls the managers in the order of a round, and routes objects and host changes to them.
type loop struct {
	*core.Env
	specs       *specs.Manager
	hosts       *hosts.Manager
	ownNode     *ownnode.Manager
	reboot      *reboot.Manager
	podRanges   *podranges.Manager
	localPods   *localpods.Manager
	progress    *progress.Manager
	secrets     *secrets.Manager
	registry    *registry.Manager
	services    *services.Manager
	conflicts   *conflicts.Manager
	compactor   *compactor.Manager
	changelog   *changelog.Manager
	tags        *tags.Manager
	removal     *removal.Manager
	signer      *signer.Manager
	levels      *levels.Manager
	rollout     *rollout.Manager
	jobs        *jobs.Manager
	leases      *leases.Manager
	archive     *archive.Manager
	fileSync    *filesync.Manager
	revocations *revocations.Manager
	admission   *admission.Manager
	recovery    *recovery.Manager

	imports    chan struct{}    // signals that containerd has connected, so that imagesDir is imported again
	lastRound  atomic.Int64     // nanoseconds from StartedAt to the last round: clock jumps must not make the loop look stuck
	unreadable map[string]error // stored objects that are not in effect, by key

	fleetKnown chan struct{} // see learnFleet
}

// newLoop reads the state file and the pods' records. It starts nothing.
func newLoop(cfg Config, log *slog.Logger, db *bbolt.DB, rt core.ContainerRuntime, f *fleet.Connection) (*loop, error) {
	env, err := newEnv(cfg, log, db, rt, f)
	if err != nil {
		return nil, err
	}
	l := &loop{fleetKnown: make(chan struct{}), Env: env, imports: make(chan struct{}, 1), unreadable: map[string]error{}}
	env.Objects = l
	if err := l.createManagers(cfg); err != nil {
		return nil, err
	}
	for _, err := range slices.Concat(l.Store.Damaged(), l.localPods.Pods.Load(l.Now()), []error{archive.CheckFormat(db)}) {
		switch newer := (*state.NewerError)(nil); {
		case errors.As(err, &newer):
			l.Warn(reasons.NewerFormat, err)
		case err != nil:
			l.Warn(reasons.StateDamaged, err)
		}
	}
	grants := fleet.Grants{Cache: l.Cache, Fleet: f}
	f.Grants, f.IsUsedHere = grants.MayRead, grants.IsUsedHere
	l.hosts.ReadRoster()
	l.loadObjects()
	l.recovery.FindLosses()
	l.secrets.ReportStateKeys()
	l.conflicts.LoadConflicts()
	l.localPods.UpdateCopied()
	l.hosts.SaveReport()
	l.signer.ResignAfter(signer.ResignEvery)
	l.StartedAt = l.Now()
	return l, nil
}

func newEnv(cfg Config, log *slog.Logger, db *bbolt.DB, rt core.ContainerRuntime, f *fleet.Connection) (*core.Env, error) {
	stored, err := state.Open(db, cfg.platform().now())
	if err != nil {
		return nil, err
	}
	report, err := cfg.hostReport(f.Identity(), stored.Created)
	if err != nil {
		return nil, err
	}
	cache := api.NewCache(stored.Versions.Next)
	issuer, err := cfg.podIssuer(cache)
	if err != nil {
		return nil, err
	}
	return &core.Env{
		Log: log, Fleet: f, Store: f.Store, State: stored, Cache: cache, Events: events.NewRecorder(cache, cfg.Node.Name, time.Now),
		Runtime: rt, Now: cfg.platform().now, KnownLevel: cfg.knownLevel(), Requests: make(chan func()), Stopped: make(chan struct{}),
		Node: &nodes.Node{Name: cfg.Node.Name, Guarded: f.IsProtected(), Report: report}, Defaults: podapi.Defaults{Issuer: issuer, Store: f.Store},
		PodCIDR: cfg.podCIDR(), UsesBridge: cfg.Runtime.CNIConf == "", Written: objects.Written{},
	}, nil
}

func (l *loop) createManagers(cfg Config) error {
	thresholds, err := nodes.ParseThresholds(cfg.Node.PressureThresholds)
	if err != nil {
		return fmt.Errorf("node.pressureThresholds: %w", err)
	}
	env, set := l.Env, pods.New(cfg.podConfig(l.Env), l.Cache)
	l.specs = specs.New(env, func(ds *appsv1.DaemonSet, revision string) { l.tags.AddCondition(ds, revision) })
	l.hosts = hosts.New(env, l.specs, l, set.ExtraPods, thresholds)
	l.ownNode = ownnode.New(env, l.hosts)
	l.reboot = reboot.New(env, l.hosts, cfg.machineToReboot())
	l.podRanges = podranges.New(env, l.hosts, set.DiscardNetworked)
	l.localPods = localpods.New(env, l.specs, l.hosts, set, cfg.platform().listeners)
	l.progress = progress.New(env, l.specs, l.hosts, l.localPods)
	supplyEndpoints(l)
	l.secrets = secrets.New(env, l.specs, l.hosts, l.localPods)
	l.registry = registry.New(env, l.specs, l.hosts, l.localPods, l.progress, l.secrets)
	l.services = services.New(env, l.hosts, l.registry)
	l.conflicts = conflicts.New(env, l.specs, l.hosts, l.registry)
	l.compactor = compactor.New(env, l.hosts)
	l.changelog = &changelog.Manager{Env: env, Specs: l.specs, StatusesOf: l.progress.StatusesOf}
	l.tags = tags.New(env, l.specs, l.hosts, l.localPods, l.progress, l.registry)
	l.removal = removal.New(env, l.tags, l.hosts)
	l.progress.OtherPods.Tags = l.tags.Digests
	l.signer = signer.New(env, l.hosts, l.secrets)
	l.levels = levels.New(env, l.hosts, l.registry, l.signer)
	l.rollout = rollout.New(env, l.specs, l.hosts, l.localPods, l.progress, l.secrets, l.registry, l.conflicts, l.tags)
	l.rollout.Prometheus = cfg.prometheus()
	if l.jobs, err = jobs.New(env, l.specs, l.hosts, l.reboot, l.localPods, l.progress, l.secrets, l.tags, l.rollout); err != nil {
		return err
	}
	l.leases = leases.New(env, l.hosts)
	if l.archive, err = archive.New(env, l.hosts, l.secrets, l.levels); err != nil {
		return err
	}
	l.fileSync = filesync.New(env, l.hosts, l.secrets, l.registry, l.services, l.conflicts, l.tags, l.levels)
	l.revocations = revocations.New(env, l.levels)
	l.admission = admission.New(env, l.hosts, l.levels)
	l.recovery = recovery.New(recovery.Config{
		Env: env, Hosts: l.hosts, Specs: l.specs, LocalPods: l.localPods, Registry: l.registry, Signer: l.signer,
		Dir: cfg.data().snapshotsDir(), Standalone: len(l.archive.Owner.Authorities) == 0,
	})
	set.Config.Tags = l.tags.Digests
	set.Config.ExpiringLogs = pod.OpenExpiringLogs(set.Config, cfg.data().expiringLogsFile(), l.Now())
	return nil
}

// run is the loop. It handles one event at a time and runs a round after each, until ctx is done.
func (l *loop) run(ctx context.Context) {
	defer close(l.Stopped)
	runtimeEvents := l.Runtime.Subscribe(ctx)
	l.hosts.ReportContainerd(false) // until containerd has answered
	round := l.newRound(ctx)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			l.localPods.Pods.Abandon()
			return
		case call := <-l.Requests:
			call()
			goruntime.Gosched() // let the caller respond to its client before the next round
		case e, ok := <-runtimeEvents:
			if !ok {
				runtimeEvents = nil
				continue
			}
			l.handleRuntimeEvent(ctx, e)
		case <-l.localPods.Pods.Reported():
			for _, name := range l.localPods.Pods.ApplyReports(l.Now()) {
				l.specs.EntryOf(name).MarkDirty()
			}
			l.secrets.PodsReported()
		case <-l.Store.News():
			l.Refresh()
		case <-l.Fleet.Statuses.News():
			l.progress.StatusesChanged()
		case <-l.Fleet.Changes():
			l.hosts.GossipChanged()
		case <-timer.C:
		}
		timer.Reset(round.Run(ctx))
		l.lastRound.Store(int64(l.Now().Sub(l.StartedAt)))
	}
}

// handleRuntimeEvent handles an event from containerd. Connection events go to all workers, container events to the worker of the pod.
func (l *loop) handleRuntimeEvent(ctx context.Context, e runtime.Event) {
	switch e.Kind {
	case runtime.EventConnected:
		l.localPods.AdoptNow()
		l.setConnected(ctx, true) // the next round adopts the running containers, unless that has been done
		l.localPods.Pods.ByUID.Broadcast(e)
	case runtime.EventDisconnected:
		l.setConnected(ctx, false)
		l.localPods.Pods.ByUID.Broadcast(e)
	default:
		l.localPods.Pods.ByUID.Deliver(e)
	}
}

func (l *loop) setConnected(ctx context.Context, up bool) {
	if up {
		ctx, cancel := context.WithTimeout(ctx, core.RuntimeTimeout)
		defer cancel()
		if v, err := l.Runtime.Version(ctx); err == nil {
			l.Node.Report.Info.ContainerRuntimeVersion = "containerd://" + strings.TrimPrefix(v, "v") // as in Kubernetes
			l.hosts.SaveReport()
		}
		chans.Signal(l.imports)
	}
	if l.ContainerdUp.Swap(up) != up {
		l.Log.Info("the connection to containerd changed", "connected", up, "version", l.Node.Report.Info.ContainerRuntimeVersion)
	}
	l.hosts.ReportContainerd(up)
}

// PlacementChanged implements hosts.Listener.
func (l *loop) PlacementChanged() {
	l.secrets.InvalidateNeeds()
	l.specs.PlanAll()
}

// MembersChanged implements hosts.Listener.
func (l *loop) MembersChanged() {
	l.leases.ElectKeeper()
	l.signer.ResignSoon()
	l.podRanges.MembersChanged()
}

// HostChanged implements hosts.Listener.
func (l *loop) HostChanged(n *nodes.Node, moved bool) {
	l.reboot.HostChanged(n)
	if l.progress.PublishHost(n); moved {
		l.progress.ReclassifyHost(n.Name)
	}
}

// HostsPublished implements hosts.Listener.
func (l *loop) HostsPublished() { l.tags.CheckPinningSupport() }
