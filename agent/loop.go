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
	"github.com/picketd/picket/agent/internal/host/daemons"
	"github.com/picketd/picket/agent/internal/host/exitlog"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/localpods"
	"github.com/picketd/picket/agent/internal/host/ownnode"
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
	"github.com/picketd/picket/agent/internal/progress"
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

// Loop is the goroutine that owns the agent's state. Each subject has a Manager in its own package, which uses only the managers above it
// in this list. The loop waits for events, calls the managers in the order of a round, and routes objects and host changes to them.
type Loop struct {
	*core.Env
	Specs       *specs.Manager
	Hosts       *hosts.Manager
	OwnNode     *ownnode.Manager
	Reboot      *reboot.Manager
	PodRanges   *podranges.Manager
	LocalPods   *localpods.Manager
	Daemons     *daemons.Manager
	Exits       *exitlog.Recorder
	Progress    *progress.Manager
	Secrets     *secrets.Manager
	Registry    *registry.Manager
	Services    *services.Manager
	Conflicts   *conflicts.Manager
	Compactor   *compactor.Manager
	Changelog   *changelog.Manager
	Tags        *tags.Manager
	Removal     *removal.Manager
	Signer      *signer.Manager
	Levels      *levels.Manager
	Rollout     *rollout.Manager
	Jobs        *jobs.Manager
	Leases      *leases.Manager
	Archive     *archive.Manager
	FileSync    *filesync.Manager
	Revocations *revocations.Manager
	Admission   *admission.Manager
	Recovery    *recovery.Manager

	imports    chan struct{}    // signals that containerd has connected, so that imagesDir is imported again
	LastRound  atomic.Int64     // nanoseconds from StartedAt to the last round: clock jumps must not make the loop look stuck
	unreadable map[string]error // stored objects that are not in effect, by key

	fleetKnown chan struct{} // see learnFleet
}

// NewLoop reads the state file and the pods' records. It starts nothing.
func NewLoop(cfg Config, log *slog.Logger, db *bbolt.DB, rt core.ContainerRuntime, f *fleet.Connection) (*Loop, error) {
	env, err := newEnv(cfg, log, db, rt, f)
	if err != nil {
		return nil, err
	}
	l := &Loop{fleetKnown: make(chan struct{}), Env: env, imports: make(chan struct{}, 1), unreadable: map[string]error{}}
	env.Objects = l
	if err := l.createManagers(cfg); err != nil {
		return nil, err
	}
	for _, err := range slices.Concat(l.Store.Damaged(), l.LocalPods.Pods.Load(l.Now()), []error{archive.CheckFormat(db)}) {
		switch newer := (*state.NewerError)(nil); {
		case errors.As(err, &newer):
			l.Warn(reasons.NewerFormat, err)
		case err != nil:
			l.Warn(reasons.StateDamaged, err)
		}
	}
	grants := fleet.Grants{Cache: l.Cache, Fleet: f}
	f.Grants, f.IsUsedHere = grants.MayRead, grants.IsUsedHere
	l.Hosts.ReadRoster()
	l.loadObjects()
	l.Levels.ReviewHold()
	l.Recovery.FindLosses()
	l.Secrets.ReportStateKeys()
	l.Conflicts.LoadConflicts()
	l.LocalPods.UpdateCopied()
	l.Hosts.SaveReport()
	l.Signer.ResignAfter(signer.ResignEvery)
	l.StartedAt = l.Now()
	return l, nil
}

func newEnv(cfg Config, log *slog.Logger, db *bbolt.DB, rt core.ContainerRuntime, f *fleet.Connection) (*core.Env, error) {
	stored, err := state.Open(db, cfg.platform().Now())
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
		Runtime: rt, Now: cfg.platform().Now, KnownLevel: cfg.knownLevel(), Requests: make(chan func()), Stopped: make(chan struct{}),
		Node: &nodes.Node{Name: cfg.Node.Name, Guarded: f.GuardsLabels(), Report: report}, Defaults: podapi.Defaults{Issuer: issuer, Store: f.Store},
		PodCIDR: cfg.podCIDR(), UsesBridge: cfg.Runtime.CNIConf == "", Written: objects.Written{},
	}, nil
}

func (l *Loop) createManagers(cfg Config) error {
	thresholds, err := nodes.ParseThresholds(cfg.Node.PressureThresholds)
	if err != nil {
		return fmt.Errorf("node.pressureThresholds: %w", err)
	}
	env, set := l.Env, pods.New(cfg.podConfig(l.Env), l.Cache)
	l.Specs = specs.New(env, func(ds *appsv1.DaemonSet, revision string) appsv1.DaemonSetCondition {
		return l.Tags.ConditionOf(ds, revision)
	})
	l.Hosts = hosts.New(env, l.Specs, l, set.ExtraPods, thresholds)
	l.OwnNode = ownnode.New(env, l.Hosts)
	l.Reboot = reboot.New(env, l.Hosts, cfg.machineToReboot())
	l.PodRanges = podranges.New(env, l.Hosts, set.DiscardNetworked)
	l.LocalPods = localpods.New(env, l.Specs, l.Hosts, set, cfg.platform().Listeners)
	l.Daemons = daemons.New(env, l.Specs, l.Hosts, set)
	l.Exits = exitlog.NewRecorder(env, cfg.data().exitsDir(), set.Config)
	l.Progress = progress.New(env, l.Specs, l.Hosts, l.LocalPods)
	supplyEndpoints(l)
	l.Secrets = secrets.New(env, l.Specs, l.Hosts, l.LocalPods)
	l.Registry = registry.New(env, l.Specs, l.Hosts, l.LocalPods, l.Progress, l.Secrets)
	l.Services = services.New(env, l.Hosts, l.Registry)
	l.Conflicts = conflicts.New(env, l.Specs, l.Hosts, l.Registry)
	l.Compactor = compactor.New(env, l.Hosts)
	l.Changelog = &changelog.Manager{Env: env, Specs: l.Specs, StatusesOf: l.Progress.StatusesOf}
	l.Tags = tags.New(env, l.Specs, l.Hosts, l.LocalPods, l.Progress, l.Registry)
	l.Removal = removal.New(env, l.Tags, l.Hosts)
	l.Progress.OtherPods.Tags = l.Tags.Digests
	l.Signer = signer.New(env, l.Hosts, l.Secrets)
	l.Levels = levels.New(env, l.Hosts, l.Registry, l.Signer, l.resume)
	l.Rollout = rollout.New(env, l.Specs, l.Hosts, l.LocalPods, l.Progress, l.Secrets, l.Registry, l.Conflicts, l.Tags)
	l.Rollout.Prometheus = cfg.prometheus()
	l.Jobs, err = jobs.New(env, l.Specs, l.Hosts, l.Reboot, l.LocalPods, l.Progress, l.Secrets, l.Tags, l.Rollout)
	if err != nil {
		return err
	}
	l.Leases = leases.New(env, l.Hosts)
	l.Archive, err = archive.New(env, l.Hosts, l.Secrets)
	if err != nil {
		return err
	}
	l.FileSync = filesync.New(env, l.Hosts, l.Secrets, l.Registry, l.Services, l.Conflicts, l.Tags)
	l.Revocations = revocations.New(env)
	l.Admission = admission.New(env, l.Hosts, l.Levels)
	l.Recovery = recovery.New(recovery.Config{
		Env: env, Hosts: l.Hosts, Specs: l.Specs, LocalPods: l.LocalPods, Registry: l.Registry, Signer: l.Signer,
		Dir: cfg.data().snapshotsDir(), Standalone: len(l.Archive.Owner.Authorities) == 0,
	})
	set.Config.Tags = l.Tags.Digests
	set.Config.ExpiringLogs = pod.OpenExpiringLogs(set.Config, cfg.data().expiringLogsFile(), l.Now())
	return nil
}

// Run is the loop. It handles one event at a time and runs a round after each, until ctx is done.
func (l *Loop) Run(ctx context.Context) {
	defer close(l.Stopped)
	runtimeEvents := l.Runtime.Subscribe(ctx)
	l.Hosts.ReportContainerd(false) // until containerd has answered
	round := l.newRound(ctx)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			l.LocalPods.Pods.Abandon()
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
		case <-l.LocalPods.Pods.Reported():
			for _, name := range l.LocalPods.Pods.ApplyReports(l.Now()) {
				l.Specs.EntryOf(name).MarkDirty()
			}
			l.Secrets.PodsReported()
		case <-l.Store.News():
			l.Refresh()
		case <-l.Fleet.Statuses.News():
			l.Progress.StatusesChanged()
		case <-l.Fleet.Changes():
			l.Hosts.GossipChanged()
		case <-timer.C:
		}
		timer.Reset(round.Run(ctx))
		l.LastRound.Store(int64(l.Now().Sub(l.StartedAt)))
	}
}

// handleRuntimeEvent handles an event from containerd. Connection events go to all workers, container events to the worker of the pod.
func (l *Loop) handleRuntimeEvent(ctx context.Context, e runtime.Event) {
	switch e.Kind {
	case runtime.EventConnected:
		l.LocalPods.AdoptNow()
		l.setConnected(ctx, true) // the next round adopts the running containers, unless that has been done
		l.LocalPods.Pods.ByUID.Broadcast(e)
	case runtime.EventDisconnected:
		l.setConnected(ctx, false)
		l.LocalPods.Pods.ByUID.Broadcast(e)
	default:
		l.LocalPods.Pods.ByUID.Deliver(e)
	}
}

func (l *Loop) setConnected(ctx context.Context, up bool) {
	if up {
		ctx, cancel := context.WithTimeout(ctx, core.RuntimeTimeout)
		defer cancel()
		if v, err := l.Runtime.Version(ctx); err == nil {
			l.Node.Report.Info.ContainerRuntimeVersion = "containerd://" + strings.TrimPrefix(v, "v") // as in Kubernetes
			l.Hosts.SaveReport()
		}
		chans.Signal(l.imports)
	}
	if l.ContainerdUp.Swap(up) != up {
		l.Log.Info("the connection to containerd changed", "connected", up, "version", l.Node.Report.Info.ContainerRuntimeVersion)
	}
	l.Hosts.ReportContainerd(up)
}

// PlacementChanged implements hosts.Listener.
func (l *Loop) PlacementChanged() {
	l.Secrets.InvalidateNeeds()
	l.Specs.PlanAll()
}

// MembersChanged implements hosts.Listener.
func (l *Loop) MembersChanged() {
	l.Leases.ElectKeeper()
	l.Signer.ResignSoon()
	l.PodRanges.MembersChanged()
}

// HostChanged implements hosts.Listener.
func (l *Loop) HostChanged(n *nodes.Node, moved bool) {
	l.Reboot.HostChanged(n)
	l.Progress.PublishHost(n)
	if moved {
		l.Progress.ReclassifyHost(n.Name)
	}
}

// HostsPublished implements hosts.Listener.
func (l *Loop) HostsPublished() { l.Levels.ReviewHold() }
