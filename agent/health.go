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

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/health"
	"github.com/picketd/picket/agent/internal/host/localpods"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/condition"
	"github.com/picketd/picket/internal/finding"
)

const healthInterval = 10 * time.Second

// checkResult is the result of one check, with the condition that reports it. err is nil if the check has passed.
type checkResult struct {
	condition condition.Row
	reason    string
	err       error
}

// healthTask runs the health checks and publishes their results as conditions. Checks that may block on a disk run outside the loop.
func (a *Agent) healthTask() periodicTask {
	storage := health.NewStorage(
		health.Directory{Key: "dataDir", Path: a.cfg.DataDir, Sync: true},
		health.Directory{Key: "runDir", Path: a.cfg.RunDir},
		health.Directory{Key: "runtime.podLogs", Path: a.cfg.Runtime.PodLogs},
	)
	checkKubelet := health.KubeletCheck(a.cfg.Runtime.PodLogs, kubeletState)
	return periodicTask{interval: healthInterval, run: func(ctx context.Context) error {
		unsaved := storage.Err()
		var results []checkResult
		if unsaved == nil { // these would block on a disk that hangs
			unsaved = errors.Join(a.configCopy.RetryFailed(), a.trust.identityCopy.RetryFailed())
			results = []checkResult{
				{condition.AuditLogFailed, "CannotWrite", a.audit.Resume()},
				{condition.DashboardCertificateInvalid, "InvalidCertificate", a.cfg.Dashboard.certificateError()},
			}
		}
		l, failing := a.loop, errors.Join(a.failures.Err(), checkKubelet())
		refusals := a.refusals.Findings(func() []*corev1.Pod { return core.OwnPods(l.Env) })
		_ = l.Do(ctx, func() error { // fails only when the agent stops
			unsaved = cmp.Or(unsaved, l.hosts.ReportErr)
			// The Report, which has all conditions, reaches other hosts only after it was saved. The status does not need the disk.
			if status := l.hosts.Status.WithStorageError(nodes.MessageOf(unsaved), l.Now()); fleetlevel.Level6.EnabledAt(l.Fleet.Level()) && status != l.hosts.Status {
				l.hosts.ChangeStatus(func(s *nodes.Status) { *s = status })
			}
			for _, r := range append(results,
				checkResult{condition.StorageFailed, nodes.ReasonStorage, unsaved},
				checkResult{condition.OperationFailing, "ErrorPersists", failing},
				checkResult{condition.StateDamaged, "UnreadableObject", unreadableObjects(l)},
				checkResult{condition.UnmanagedContainers, "DaemonSetUnknown", localpods.UnknownPods(l.localPods)},
			) {
				message := nodes.MessageOf(r.err)
				if message != "" && message != l.Node.Report.Problems[r.condition.Type].Message {
					l.Log.Warn("health check failed", "condition", r.condition.Type, "error", r.err)
				}
				l.hosts.SetProblem(r.condition, r.reason, message)
			}
			l.hosts.SetProblem(condition.PodRequestsRefused, "RefusedRepeatedly", finding.Message(refusals...), refusals...)
			return nil
		})
		return nil
	}}
}

// unreadableObjects returns an error if stored objects are not in effect because they cannot be read.
func unreadableObjects(l *loop) error {
	errs := l.Store.DamagedRecords()
	for _, key := range slices.Sorted(maps.Keys(l.unreadable)) {
		errs = append(errs, l.unreadable[key])
	}
	if len(errs) == 0 {
		return nil
	}
	return fmt.Errorf("stored objects cannot be read; apply them again or run picket restore: %w", errors.Join(errs...))
}

// clusterDNSTask reports that the pods' DNS servers do not respond.
func clusterDNSTask(r RuntimeConfig, l *loop) periodicTask {
	dns := health.ClusterDNS{Servers: r.ClusterDNS, Domain: cmp.Or(r.ClusterDomain, pod.DefaultClusterDomain), Port: "53"}
	return periodicTask{interval: healthInterval, run: func(ctx context.Context) error {
		l.hosts.ReportProblem(ctx, condition.ClusterDNSUnavailable, "NoResponse", nodes.MessageOf(dns.Check(ctx)))
		return nil
	}}
}

// fleetNameTask reports a mismatch between cluster.name and the certificates. Its first run is delayed, so that the host can find other
// hosts.
func (a *Agent) fleetNameTask() periodicTask {
	reported := false
	return periodicTask{interval: 10 * time.Second, run: func(ctx context.Context) error {
		if err := a.fleet.FleetMismatch(); err != nil || reported {
			a.loop.hosts.ReportProblem(ctx, condition.FleetNameMismatch, "CertificatesOfAnotherFleet", nodes.MessageOf(err))
			reported = err != nil
		}
		return nil
	}}
}

// reportFleetKept reports that the host ignores its cluster.name. Call it before the loop runs, or in the loop.
func (a *Agent) reportFleetKept() {
	a.loop.hosts.SetProblem(condition.FleetNameChanged, "HostRunsPods", nodes.MessageOf(a.fleet.Settings.NameIgnored))
}
