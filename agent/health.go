package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/health"
	"github.com/picketd/picket/agent/internal/host/localpods"
	"github.com/picketd/picket/agent/internal/host/usage"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/file"
)

const healthInterval = 10 * time.Second

// checkResult is the result of one check, with the condition that reports it. err is nil if the check has passed.
type checkResult struct {
	condition condition.Row
	reason    string
	err       error
}

// healthTask tests the host's disks and runs the health checks. It never blocks on a disk, so that it can report one that hangs.
func (a *Agent) healthTask() periodicTask {
	checkStorage := health.WatchDirectories(
		health.Directory{Key: "dataDir", Path: a.Config.DataDir, Sync: true},
		health.Directory{Key: "dataDir", Path: a.Config.data().PodsDir()},
		health.Directory{Key: "runDir", Path: a.Config.RunDir},
		health.Directory{Key: "runtime.podLogs", Path: a.Config.Runtime.PodLogs},
		health.Directory{Key: "api.pki", Path: a.Config.API.PKI, ReadOnly: true},
		health.Directory{Key: "manifests", Path: a.Config.Manifests, ReadOnly: true},
		health.Directory{Key: "runtime.imagesDir", Path: a.Config.Runtime.ImagesDir, ReadOnly: true},
	)
	var disk file.Guard
	check := a.healthChecks()
	return periodicTask{interval: healthInterval, run: func(ctx context.Context) error {
		unsaved := checkStorage()
		stall, hangs := errors.AsType[health.StallError](unsaved)
		if hangs {
			a.Loop.Hosts.ReportStall(ctx, stall, !stall.ReadOnly)
		} else {
			a.Loop.Stall.Store(nil)
		}
		if !stall.Sync { // saving a condition would block the loop
			_ = disk.Do(healthInterval/2, func() error { check(ctx, unsaved); return nil }) // checkStorage finds the disk that hangs
		}
		return nil
	}}
}

// healthChecks returns a function that runs the checks and publishes their results as conditions. unsaved is why the host cannot save.
func (a *Agent) healthChecks() func(ctx context.Context, unsaved error) {
	checkKubelet, checkState := health.KubeletCheck(a.Config.Runtime.PodLogs, kubeletState), health.WatchFile(a.Config.data().StatePath())
	return func(ctx context.Context, unsaved error) {
		var results []checkResult
		var stillOpen error
		if unsaved == nil { // these would block on a disk that hangs
			stillOpen = a.closeUsersDirectories()
			unsaved = errors.Join(checkState(), a.configCopy.RetryFailed(), a.Trust.identityCopy.RetryFailed(), a.Loop.Recovery.MarkWrite.RetryFailed())
			results = []checkResult{
				{condition.AuditLogFailed, reasons.CannotWrite, a.audit.Resume()},
				{condition.DashboardCertificateInvalid, reasons.InvalidCertificate, a.Config.Dashboard.CertificateError()},
				{condition.ProxyInvalid, reasons.InvalidURL, a.Config.CheckProxies()},
			}
		}
		l, failing := a.Loop, errors.Join(a.failures.Err(), checkKubelet(), stillOpen)
		refusals := a.Refusals.Findings(func() []*corev1.Pod { return core.OwnPods(l.Env) })
		_ = l.Do(ctx, func() error { // fails only when the agent stops
			unsaved = cmp.Or(unsaved, l.Hosts.ReportErr)
			l.Hosts.SetStorageError(unsaved)
			for _, r := range append(results,
				checkResult{condition.StorageFailed, reasons.CannotWrite, unsaved},
				checkResult{condition.OperationFailing, reasons.ErrorPersists, failing},
				checkResult{condition.ScrapeTargetsWithheld, reasons.LoginRequired, a.withheld.Err()},
				checkResult{condition.StateDamaged, reasons.UnreadableObject, unreadableObjects(l)},
				checkResult{condition.UnmanagedContainers, reasons.DaemonSetUnknown, localpods.UnknownPods(l.LocalPods)},
			) {
				message := nodes.MessageOf(r.err)
				if message != "" && message != l.Node.Report.Problems[r.condition.Type].Message {
					l.Log.Warn("health check failed", "condition", r.condition.Type, "error", r.err)
				}
				l.Hosts.SetProblem(r.condition, r.reason, message)
			}
			l.Hosts.SetProblem(condition.PodRequestsRefused, reasons.RefusedRepeatedly, finding.Message(refusals...), refusals...)
			return nil
		})
	}
}

// unreadableObjects returns an error if stored objects are not in effect because they cannot be read.
func unreadableObjects(l *Loop) error {
	errs := l.Store.DamagedRecords()
	for _, key := range slices.Sorted(maps.Keys(l.unreadable)) {
		errs = append(errs, l.unreadable[key])
	}
	if len(errs) == 0 {
		return nil
	}
	return fmt.Errorf("stored objects cannot be read; apply them again or run picket restore: %w", errors.Join(errs...))
}

// diskUsersTask names the pods that fill the disk, while the host has DiskPressure.
func (k *Housekeeper) diskUsersTask(p *Platform) periodicTask {
	l := k.Loop
	users := &usage.DiskUsers{Meter: &usage.StorageMeter{Env: l.Env, Pods: l.LocalPods.Pods.Config}, NamedVolumes: p.namedVolumes}
	reported := false
	return periodicTask{interval: PressureInterval, run: func(ctx context.Context) error {
		if found := users.Findings(ctx); len(found) > 0 || reported {
			_ = l.Do(ctx, func() error { l.Hosts.SetDiskUsers(found); return nil }) // fails only when the agent stops
			reported = len(found) > 0
		}
		return nil
	}}
}

// clusterDNSTask reports that the pods' DNS servers do not respond.
func clusterDNSTask(r RuntimeConfig, l *Loop) periodicTask {
	dns := health.ClusterDNS{Servers: r.ClusterDNS, Domain: cmp.Or(r.ClusterDomain, pod.DefaultClusterDomain), Port: "53"}
	return periodicTask{interval: healthInterval, run: func(ctx context.Context) error {
		l.Hosts.ReportProblem(ctx, condition.ClusterDNSUnavailable, reasons.NoResponse, nodes.MessageOf(dns.Check(ctx)))
		return nil
	}}
}

// fleetNameTask reports a mismatch between cluster.name and the certificates. Its first run is delayed, so that the host can find other
// hosts.
func (a *Agent) fleetNameTask() periodicTask {
	reported := false
	return periodicTask{interval: 10 * time.Second, run: func(ctx context.Context) error {
		if err := a.Fleet.FleetMismatch(); err != nil || reported {
			a.Loop.Hosts.ReportProblem(ctx, condition.FleetNameMismatch, reasons.CertificatesOfAnotherFleet, nodes.MessageOf(err))
			reported = err != nil
		}
		return nil
	}}
}

// reportFleetKept reports that the host ignores its cluster.name. Call it before the loop runs, or in the loop.
func (a *Agent) reportFleetKept() {
	a.Loop.Hosts.SetProblem(condition.FleetNameChanged, reasons.HostRunsPods, nodes.MessageOf(a.Fleet.Settings.NameIgnored))
}
