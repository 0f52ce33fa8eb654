// Package ownnode keeps the conditions and annotations that the pods of this host write on its Node. They are part of the host's Report, so
// they need no door. Every change reaches all hosts, so their size and rate are limited.
package ownnode

import (
	"fmt"
	"maps"
	"math"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/protocol/reasons"
)

const (
	// A daemon may make changeBurst changes, and then one per changeInterval.
	changeBurst, changeInterval = 10, 30 * time.Second
	// expiry is how long a field outlives its owner. It covers the replacement of a pod.
	expiry = time.Minute
)

// Manager owns nodes.Report.Daemons of this host. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	hosts *hosts.Manager

	budgets    map[string]*rate.Limiter  // by daemon; a full budget is deleted
	goneSince  map[nodes.Owner]time.Time // owners of fields that have no pod here
	nextExpiry time.Time                 // zero is never
}

// New returns a Manager, and restores the fields from the stored Report. Call it before the Report is saved.
func New(env *core.Env, hosts *hosts.Manager) *Manager {
	stored, err := nodes.StoredReport(env.Store, env.Node.Name)
	if err != nil {
		env.Warn(reasons.UnreadableObject, fmt.Errorf("cannot restore the conditions and annotations of daemons: %w", err))
	}
	env.Node.Report.Daemons = stored.Daemons
	return &Manager{Env: env, hosts: hosts, budgets: map[string]*rate.Limiter{}, nextExpiry: env.Now().Add(core.Tick)}
}

// Write executes a write that has a NodeChange, and returns the Node.
func (m *Manager) Write(w cache.Write) (cache.Object, error) {
	writer := nodes.Owner{Daemon: events.DaemonOf(w.Pod), Pod: w.Pod.UID}
	before := m.Node.Report.Daemons
	after, err := edit{NodeChange: w.NodeChange, node: w.Name, writer: writer, present: m.presentOwners(), now: m.Now()}.applyTo(before)
	switch {
	case err != nil:
		return nil, err
	case w.DryRun:
		preview := *m.Node
		preview.Report.Daemons = after
		return preview.Compose(), nil
	case maps.Equal(before.Conditions, after.Conditions) && maps.Equal(before.Annotations, after.Annotations):
		return m.NodeObject(w.Name), nil
	}
	if err := m.spendBudget(writer.Daemon); err != nil {
		return nil, err
	}
	m.Log.Info("a daemon changed the conditions or annotations of this Node", "daemon", writer.Daemon, "pod", w.Pod.Name)
	m.publish(after)
	return m.NodeObject(w.Name), nil
}

func (m *Manager) spendBudget(daemon string) error {
	budget, now := m.budgets[daemon], m.Now()
	if budget == nil {
		budget = rate.NewLimiter(rate.Every(changeInterval), changeBurst)
		m.budgets[daemon] = budget
	}
	if budget.AllowN(now, 1) {
		return nil
	}
	wait := math.Ceil((1 - budget.TokensAt(now)) * changeInterval.Seconds())
	return apierrors.NewTooManyRequests(fmt.Sprintf("a daemon may change its Node only once every %s, because every change is sent to all hosts", changeInterval), int(wait))
}

// publish shows the fields here even if they cannot be saved, because daemons also report failed disks. SaveReport reports that and retries.
func (m *Manager) publish(fields nodes.DaemonFields) {
	m.Node.Report.Daemons, m.nextExpiry = fields, m.Now()
	m.hosts.SaveReport()
	m.hosts.PublishNode(m.Node)
}

// presentOwners returns the unfinished pods of this host, and their daemons.
func (m *Manager) presentOwners() map[nodes.Owner]bool {
	present := map[nodes.Owner]bool{}
	for _, p := range core.OwnPods(m.Env) {
		if daemon := events.DaemonOf(p); !pods.IsFinished(p) {
			present[nodes.Owner{Daemon: daemon}], present[nodes.Owner{Daemon: daemon, Pod: p.UID}] = true, true
		}
	}
	return present
}

// ExpiryTask is the next check for fields whose owner is gone.
func (m *Manager) ExpiryTask() core.Task { return core.Task{Due: &m.nextExpiry, Run: m.expire} }

func (m *Manager) expire() {
	now, before := m.Now(), m.Node.Report.Daemons
	maps.DeleteFunc(m.budgets, func(_ string, b *rate.Limiter) bool { return b.TokensAt(now) >= changeBurst })
	if before.IsZero() && len(m.budgets) == 0 {
		m.nextExpiry, m.goneSince = time.Time{}, nil
		return
	}
	present, gone := m.presentOwners(), map[nodes.Owner]time.Time{}
	expired := func(o nodes.Owner) bool {
		if present[o] {
			return false
		}
		since, known := m.goneSince[o]
		if !known {
			since = now
		}
		gone[o] = since
		return now.Sub(since) >= expiry
	}
	after := clone(before)
	maps.DeleteFunc(after.Conditions, func(_ string, f nodes.DaemonField[corev1.NodeCondition]) bool { return expired(f.Owner) })
	maps.DeleteFunc(after.Annotations, func(_ string, f nodes.DaemonField[string]) bool { return expired(f.Owner) })
	if removed := len(before.Conditions) + len(before.Annotations) - len(after.Conditions) - len(after.Annotations); removed > 0 {
		m.Inform(reasons.DaemonFieldsExpired, fmt.Sprintf("removed %d conditions and annotations, because the pods that wrote them are gone", removed))
		m.publish(after)
	}
	m.goneSince, m.nextExpiry = gone, now.Add(core.Tick)
}
