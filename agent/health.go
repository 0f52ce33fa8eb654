package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/health"
	"github.com/picketd/picket/agent/internal/nodes"
)

// healthEvery is the interval of the checks that a host must pass to count as healthy.
const healthEvery = 10 * time.Second

// checkResult is the result of one check, with the condition that shows it. err is nil if the check has passed.
type checkResult struct {
	condition corev1.NodeConditionType
	reason    string
	err       error
}

// healthJob runs the checks and publishes their results as conditions. Those that may wait for a disk run outside the loop.
func (a *Agent) healthJob() job {
	storage := health.NewStorage(
		health.Directory{Key: "dataDir", Path: a.cfg.DataDir, Sync: true},
		health.Directory{Key: "runDir", Path: a.cfg.RunDir},
		health.Directory{Key: "runtime.podLogs", Path: a.cfg.Runtime.PodLogs},
	)
	return job{every: healthEvery, run: func(ctx context.Context) error {
		unsaved := storage.Err()
		var results []checkResult
		if unsaved == nil { // these would block on a disk that hangs
			unsaved = errors.Join(a.keepConfig.Again(), a.trust.keepIdentity.Again())
			results = []checkResult{
				{nodes.ConditionAudit, "CannotWrite", a.audit.resume()},
				{nodes.ConditionDashboard, "InvalidCertificate", a.cfg.Dashboard.certificateError()},
			}
		}
		l := a.loop
		_ = l.do(ctx, func() error { // fails when the agent ends
			unsaved = cmp.Or(unsaved, l.reportErr)
			// The Report, which has all conditions, reaches other hosts only after it was saved. The status does not need the disk.
			if status := l.status.WithStorageError(messageOf(unsaved), l.now()); l.level > 0 && status != l.status {
				l.changeStatus(func(s *nodes.Status) { *s = status })
			}
			for _, r := range append(results,
				checkResult{nodes.ConditionStorage, nodes.ReasonStorage, unsaved},
				checkResult{nodes.ConditionOperation, "ErrorPersists", a.failures.Err()},
				checkResult{nodes.ConditionDamaged, "UnreadableObject", unreadableObjects(l)},
				checkResult{nodes.ConditionUnknownPods, "DaemonSetUnknown", unknownPods(l)},
			) {
				message := messageOf(r.err)
				if message != "" && message != l.node.Report.Problems[r.condition].Message {
					l.log.Warn("a health check fails", "condition", r.condition, "error", r.err)
				}
				l.setProblem(r.condition, r.reason, message)
			}
			return nil
		})
		return nil
	}}
}

// messageOf returns the message of a condition; "" for nil.
func messageOf(err error) string {
	if err == nil {
		return ""
	}
	return shorten(strings.ReplaceAll(err.Error(), "\n", "; "))
}

// reportResult publishes the result of a check from outside the loop.
func (a *Agent) reportResult(ctx context.Context, r checkResult) {
	_ = a.loop.do(ctx, func() error { a.loop.setProblem(r.condition, r.reason, messageOf(r.err)); return nil }) // fails when the agent ends
}

// unreadableObjects returns an error if objects are stored here that are not in effect, because they cannot be read.
func unreadableObjects(l *loop) error {
	errs := l.store.DamagedRecords()
	for _, key := range slices.Sorted(maps.Keys(l.unreadable)) {
		errs = append(errs, l.unreadable[key])
	}
	if len(errs) == 0 {
		return nil
	}
	return fmt.Errorf("stored objects cannot be read; apply them again or run picket restore: %w", errors.Join(errs...))
}

// unknownPods returns an error if containers run for DaemonSets that this host does not know. Nothing restarts or updates them.
func unknownPods(l *loop) error {
	var names []string
	for _, containers := range l.strays {
		name, _ := strayIdentity(containers)
		if d, ok := l.entries[name]; !ok || d.object == nil {
			names = append(names, name.String())
		}
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	return fmt.Errorf("containers run unmanaged, because their DaemonSets are unknown: %s; apply these again (and delete them to stop the containers)",
		strings.Join(slices.Compact(names), ", "))
}
