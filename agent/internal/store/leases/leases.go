// Package leases serves the Leases with which clients elect a leader.
package leases

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/internal/protocol/instant"
)

// Clients elect a leader with a Lease: the first client to write its name leads, and the others wait until the Lease expires. So one host,
// the keeper, must order the writes. Each host elects the first reachable door by name, provided that a majority of doors is reachable, and
// forwards requests to it (api.Options.Keeper). Hosts may elect different doors for a while, so a door serves requests only while a
// majority of doors has elected it (quorum). The minority side of a partition has no keeper, so its leader resigns before the majority
// elects a new leader.
//
// Leases exist only in the keeper's memory. It drops them when another host may have been the keeper. It then refuses to create Leases for
// as long as an unknown Lease may be valid, but accepts renewals, which only holders send. docs/design/trust.md has the argument.

const (
	// maxLeases bounds all Leases, and maxHostLeases those that the pods of one host have created.
	maxLeases, maxHostLeases = 1000, 50
	// DefaultLease is the duration of a Lease that specifies none; longestLease limits how long the creation of a Lease is refused.
	DefaultLease = 15 * time.Second
	longestLease = 5 * time.Minute
	// DetectionSkew is how long after its last check of the doors a keeper may execute a write.
	DetectionSkew = 5 * time.Second
)

// ResourceLeases is the name of Leases in the API.
var ResourceLeases = coordinationv1.Resource("leases")

// Manager elects the keeper and writes Leases. Its methods run in the agent's loop; any goroutine may use Keeper and Access.
type Manager struct {
	*core.Env
	hosts *hosts.Manager

	Keeper keeperView
	Access Access
	// since is the last time at which another host may have been the keeper.
	since time.Time
	// creators has the host of each Lease that a pod has created.
	creators map[types.NamespacedName]string
}

// New returns a Manager.
func New(env *core.Env, hosts *hosts.Manager) *Manager {
	m := &Manager{Env: env, hosts: hosts, Keeper: keeperView{now: func() time.Time { return env.Now() }}, creators: map[types.NamespacedName]string{}}
	m.Access = Access{env: env, keeper: &m.Keeper, quorum: quorum{
		self: env.Node.Name, ask: m.Access.ask,
		interrupted: func(until time.Time) error {
			ctx, cancel := context.WithTimeout(context.Background(), QuorumTTL)
			defer cancel()
			return env.Do(ctx, func() error { m.forgetLeases(until); return nil })
		},
	}}
	return m
}

// BeginRound drops the Leases if this host was stalled. Until then keeperView.Host fails, so that no client sees stale Leases.
func (m *Manager) BeginRound() {
	if m.Keeper.isStalled() {
		m.forgetLeases(m.Now())
	}
	m.Keeper.lastRound.Store(m.Now().UnixNano())
}

// forgetLeases drops the Leases, because another host may have been the keeper until the given time.
func (m *Manager) forgetLeases(until time.Time) {
	m.since = instant.Max(m.since, until)
	clear(m.creators)
	for _, lease := range core.ListCached[*coordinationv1.Lease](m.Env, ResourceLeases) {
		m.Cache.Delete(ResourceLeases, lease.Namespace, lease.Name)
	}
}

// ElectKeeper determines the keeper. The loop calls it when the members have changed.
func (m *Manager) ElectKeeper() {
	all := m.hosts.Doors.Names() // reaped doors count, or an isolated door would become a majority by waiting
	reachable := m.hosts.Doors.Reachable().Names()
	if m.RemovedReason != "" {
		reachable = m.hosts.OtherReachableDoors().Names()
	}
	e := &election{doors: all, reachable: reachable, since: m.Now()}
	if isMajority(reachable, all) {
		e.host = reachable[0]
	} else {
		e.err = fmt.Errorf("%s can reach only %d of the fleet's %d doors, and more than half are needed; if a door is gone for good, delete its Node",
			m.Node.Name, len(reachable), len(all))
	}
	if last := m.Keeper.current.Load(); last != nil && last.host == e.host {
		e.since = last.since
	} else {
		m.forgetLeases(e.since)
	}
	m.Keeper.current.Store(e)
}

// WriteLease executes a write of a Lease. The API sends such writes only to the keeper, after Access.Confirm.
func (m *Manager) WriteLease(w cache.Write) (cache.Object, error) {
	m.BeginRound()
	confirmedAt, _ := m.Access.quorum.last()
	if host, _ := m.Keeper.Host(); host != m.Node.Name || time.Since(confirmedAt) >= DetectionSkew {
		return nil, apierrors.NewServiceUnavailable(m.Node.Name + " no longer manages the fleet's Leases: try again")
	}
	current, exists := m.Cache.Get(ResourceLeases, w.Namespace, w.Name)
	lease, _ := w.Object.(*coordinationv1.Lease)
	renewed := !w.Create && !exists && w.ResourceVersion == "" && lease != nil && m.mayBeHeld(lease) > 0 && m.isRenewal(lease)
	if !renewed {
		if err := core.CheckPreconditions(w, current, exists); err != nil {
			return nil, err
		}
	}
	if wait := m.mayBeHeld(lease); w.Create && wait > 0 {
		return nil, apierrors.NewServiceUnavailable(fmt.Sprintf(
			"%s has just started to manage the fleet's Leases and does not know the holder of this Lease yet: try again in %s", m.Node.Name, wait.Round(time.Second)))
	}
	key := types.NamespacedName{Namespace: w.Namespace, Name: w.Name}
	switch {
	case w.DryRun:
		return w.Object, nil
	case lease == nil:
		delete(m.creators, key)
		return m.Cache.Delete(ResourceLeases, w.Namespace, w.Name), nil
	case !exists:
		if err := m.reserve(key, w.Pod); err != nil {
			return nil, apierrors.NewForbidden(ResourceLeases, w.Name, err)
		}
	}
	if lease.UID == "" {
		lease.UID, lease.CreationTimestamp = types.UID(uuid.NewString()), metav1.NewTime(m.Now())
	}
	return m.Cache.Set(ResourceLeases, lease), nil
}

// reserve counts a new Lease against the limits. pod is nil for a user's Lease.
func (m *Manager) reserve(key types.NamespacedName, pod *corev1.Pod) error {
	if m.Cache.Len(ResourceLeases) >= maxLeases {
		return fmt.Errorf("the limit of %d Leases is reached: delete unused Leases", maxLeases)
	}
	if pod == nil {
		return nil
	}
	created := 0
	for _, host := range m.creators {
		if host == pod.Spec.NodeName {
			created++
		}
	}
	if created >= maxHostLeases {
		return fmt.Errorf("the pods of one host may create at most %d Leases: delete unused Leases", maxHostLeases)
	}
	m.creators[key] = pod.Spec.NodeName
	return nil
}

// mayBeHeld returns how much longer a client may hold a Lease that this host does not know.
func (m *Manager) mayBeHeld(lease *coordinationv1.Lease) time.Duration {
	return durationOf(lease) + DetectionSkew - m.Now().Sub(m.since)
}

// isRenewal reports whether an update comes from the holder of a Lease. A client that takes over a Lease sets both times to now, and the
// previous keeper may have given the Lease to another client. An old renewal may have been delayed while another leader was elected.
func (m *Manager) isRenewal(lease *coordinationv1.Lease) bool {
	spec := lease.Spec
	return ptr.Deref(spec.HolderIdentity, "") != "" && spec.RenewTime != nil && !spec.RenewTime.Equal(spec.AcquireTime) &&
		m.Now().Sub(spec.RenewTime.Time).Abs() < durationOf(lease)
}

func durationOf(lease *coordinationv1.Lease) time.Duration {
	if lease == nil || lease.Spec.LeaseDurationSeconds == nil {
		return DefaultLease
	}
	return min(time.Duration(*lease.Spec.LeaseDurationSeconds)*time.Second, longestLease)
}
