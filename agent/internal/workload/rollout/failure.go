package rollout

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// This file is the doors' part in storing why an update has failed. evidence.go is the part of the failed host.

const (
	// inquiryTimeout limits how long a rollback waits for the failed host. The cause is then taken from the host's status.
	inquiryTimeout = 2 * time.Second
	maxCauseBytes  = 64 << 10
)

// recordFailure stores why the current revision has failed, if it has and this host is a door. It first asks the failed host for the cause,
// and returns true while it waits for the response.
func (m *Manager) recordFailure(ctx context.Context, name types.NamespacedName, d *specs.Entry, rollsBack bool) (awaitsCause bool) {
	if !m.isActiveDoor() {
		return false
	}
	if d.HasRetryPassed() {
		m.storeFailures(name, d, d.Failures.Without(specs.CurrentRevision(d.Revisions)))
	}
	// Most plans end here, before newFailure collects the statuses of all hosts.
	if !rollsBack && !hasStuckHost(d) {
		return false
	}
	f, isNew := m.newFailure(d, rollsBack)
	if !isNew {
		return false
	}
	if !isInquiryAbout(&d.Inquiry, f) {
		m.inquire(ctx, name, d, f)
	}
	if d.Inquiry.Running {
		return true
	}

	// The response is kept until it is stored, so that a retry does not ask again.
	f.Cause = d.Inquiry.Failure.Cause
	isStored := m.storeFailures(name, d, d.Failures.With(f))
	if isStored {
		d.Inquiry = specs.Inquiry{}
	}
	return false
}

func isInquiryAbout(q *specs.Inquiry, f failure.Failure) bool {
	return q.Failure.Revision == f.Revision && q.Failure.Host == f.Host
}

func hasStuckHost(d *specs.Entry) bool {
	for _, peer := range d.Peers.ByHost {
		if peer.Status.Stuck {
			return true
		}
	}
	return d.OwnStatus.Stuck
}

// newFailure returns the failure that the statuses show. isNew is false if there is none, or if it is stored. An attempt can fail more
// than once: its pod may recover, or a Secret may change.
func (m *Manager) newFailure(d *specs.Entry, rollsBack bool) (f failure.Failure, isNew bool) {
	s, found := daemonset.FirstFailed(d.Object, m.progress.StatusesOf(d))
	if !found {
		return f, false
	}
	// The trouble of a host that is not stuck is a failure of the revision only if it causes a rollback.
	if !s.Stuck && !rollsBack {
		return f, false
	}
	f = ofCurrentRevision(d, failure.Failure{At: m.Now(), Host: s.Node, Cause: daemonset.CauseOfStatus(d.Object, s).Printable()})
	hasFailureTime := s.Stuck && !s.Terminating
	if hasFailureTime {
		f.At = s.Since
	}
	f.At = f.At.UTC().Truncate(time.Second) // as in the statuses of other hosts
	stored, _ := d.Failures.Of(f.RevisionHash)
	isFirst := stored.Revision < f.Revision
	hasFailedAgain := hasFailureTime && f.At.After(stored.At)
	return f, isFirst || hasFailedAgain
}

func ofCurrentRevision(d *specs.Entry, f failure.Failure) failure.Failure {
	current := d.Revisions[len(d.Revisions)-1]
	f.Revision, f.RevisionHash, f.Again = current.Revision, daemonset.RevisionHash(current), d.IsRetry()
	return f
}

// inquire asks the failed host for the cause, outside the loop. A status has no room for the text of an error.
func (m *Manager) inquire(ctx context.Context, name types.NamespacedName, d *specs.Entry, f failure.Failure) {
	d.Inquiry = specs.Inquiry{Failure: f, Running: true}
	go func() {
		cause, err := m.requestCause(ctx, name, f)
		if err != nil {
			m.Log.Warn("cannot get the details of a failed update from its host", "daemonset", name, "host", f.Host, "error", err)
		}
		_ = m.Do(ctx, func() error { // fails only when the agent stops
			if !isInquiryAbout(&d.Inquiry, f) {
				return nil
			}
			d.Inquiry.Running = false
			if err == nil && cause.Reason != "" { // otherwise the cause from the status remains
				d.Inquiry.Failure.Cause = cause.Printable()
			}
			d.MarkDirty()
			return nil
		})
	}()
}

func (m *Manager) requestCause(ctx context.Context, name types.NamespacedName, f failure.Failure) (cause failure.Cause, err error) {
	ctx, cancel := context.WithTimeout(ctx, inquiryTimeout)
	defer cancel()
	if f.Host == m.Node.Name {
		e, err := m.Evidence(ctx, name, f.Revision)
		return e.Cause, err
	}
	path := PathCause.Path(name.Namespace, name.Name, strconv.FormatInt(f.Revision, 10))
	err = m.Fleet.Call(ctx, f.Host, fleet.Request{Method: http.MethodGet, Path: path, Into: &cause, MaxBytes: maxCauseBytes})
	return cause, err
}

// storeFailures replaces the stored failures, and reports whether it did. Otherwise it schedules another plan.
func (m *Manager) storeFailures(name types.NamespacedName, d *specs.Entry, list objects.Failures) bool {
	if !m.Fleet.CatchUp.Has(cluster.InitialSync) {
		d.WakeUpBy(m.Now().Add(core.Tick))
		return false
	}
	if err := m.commitWithFailures(name, d, list); err != nil {
		m.ReportFailure(reasons.CauseNotStored, fmt.Errorf("cannot store why the update of DaemonSet %s has failed: %w", name, err))
		d.WakeUpBy(m.Now().Add(core.Tick))
		return false
	}
	return true
}

// commitFailedCheck stores a failed stage together with the values of the last round, which only this door knows.
func (m *Manager) commitFailedCheck(name types.NamespacedName, d *specs.Entry, stage cluster.Write) error {
	return m.commitWithFailures(name, d, d.Failures.With(ofCurrentRevision(d, failure.OfCheck(d.Check.Round))), stage)
}

func (m *Manager) commitWithFailures(name types.NamespacedName, d *specs.Entry, list objects.Failures, others ...cluster.Write) error {
	stored, _ := m.Store.Get(objects.FailuresKey(name))
	w, err := list.Write(name, uint64(d.Object.Generation), stored.Version)
	if err != nil {
		return err
	}
	return m.Commit(append([]cluster.Write{w}, others...))
}
