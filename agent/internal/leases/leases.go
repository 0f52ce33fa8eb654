// Package leases serves the Leases with which clients elect a leader.
package leases

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/google/uuid"
	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/hosts"
)

// Manager elects the keeper and writes Leases. Its methods run in the agent's loop; any goroutine may use Keeper.
type Manager struct {
	*core.Env
	hosts *hosts.Manager

	Keeper keeperView
	doors  leaseDoors
}

// New returns a Manager.
func New(env *core.Env, hosts *hosts.Manager) *Manager {
	return &Manager{Env: env, hosts: hosts, Keeper: keeperView{now: func() time.Time { return env.Now() }}}
}

// Clients elect a leader with a Lease: the first client to write its name leads, and the others wait until the Lease expires. So one host,
// the keeper, must order the writes. It is the first reachable door by name, provided that a majority of doors is reachable; the other
// hosts forward requests to it (api.Options.Keeper). The minority side of a partition has no keeper, so its leader resigns before the
// majority elects a new leader. A keeper may not have noticed a partition yet, so it pings doors before it writes. A keeper whose process
// was stalled drops its Leases.
//
// Leases exist only in the keeper's memory. A restarted or new keeper has none. It refuses to create Leases for as long as an unknown Lease
// may be valid, but accepts renewals, which only holders send.

const (
	maxLeases = 1000
	// DefaultLease is the duration of a Lease that specifies none; longestLease limits how long the creation of a Lease is refused.
	DefaultLease = 15 * time.Second
	longestLease = 5 * time.Minute
	// DetectionSkew is by how much hosts may differ in when they notice that a host has become unreachable.
	DetectionSkew = 5 * time.Second
)

// ResourceLeases is the name of Leases in the API.
var ResourceLeases = coordinationv1.Resource("leases")

// leaseDoors is the input of the last election.
type leaseDoors struct {
	doors []string  // of the fleet
	alive []string  // the reachable doors
	since time.Time // when the keeper last changed or dropped the Leases
}

// Confirm returns an error unless a majority of doors responds. Concurrent calls share one check.
func (k *Keeper) Confirm(self string, ping func(node string) bool) error {
	_, err, _ := k.check.Do("", func() (any, error) { return nil, k.pingDoors(self, ping) })
	return err
}

func (k *Keeper) pingDoors(self string, ping func(node string) bool) error {
	began := time.Now()
	if began.Sub(k.confirmedAt) < QuorumTTL {
		return nil
	}
	asked := k.Doors
	if len(asked) > MaxPinged {
		asked = slices.Clone(asked)
		rand.Shuffle(len(asked), func(i, j int) { asked[i], asked[j] = asked[j], asked[i] })
		asked = asked[:MaxPinged]
	}
	answers := make(chan string, len(asked))
	for _, door := range asked {
		go func() {
			if door != self && !ping(door) {
				door = ""
			}
			answers <- door
		}()
	}
	var reachable []string
	for range asked {
		if door := <-answers; door != "" {
			reachable = append(reachable, door)
		}
		if isMajority(reachable, asked) {
			k.confirmedAt = began
			return nil
		}
	}
	return fmt.Errorf("only %d of %d doors respond to %s, and more than half are needed", len(reachable), len(asked), self)
}

// Confirm calls Keeper.Confirm, if there has been an election.
func (v *keeperView) Confirm(self string, ping func(node string) bool) error {
	if k := v.current.Load(); k != nil {
		return k.Confirm(self, ping)
	}
	return nil
}

// Host returns the host that keeps the fleet's Leases, or why there is none.
func (v *keeperView) Host() (string, error) {
	k := v.current.Load()
	switch {
	case k == nil:
		return "", errors.New("picketd has just started")
	case v.isStalled():
		return "", errors.New("picketd was stalled and must sync with its peers first")
	}
	return k.host, k.err
}

// isStalled reports whether the loop's last round began long ago. It uses the wall clock, because the monotonic clock stops during suspend.
func (v *keeperView) isStalled() bool {
	return time.Duration(v.now().UnixNano()-v.lastRound.Load()) > stalledAfter
}

// BeginRound drops the Leases if this host was stalled. Until then keeperView.Host fails, so that no client sees stale Leases.
func (m *Manager) BeginRound() {
	if m.Keeper.isStalled() {
		m.doors.since = m.Now()
		m.forgetLeases()
	}
	m.Keeper.lastRound.Store(m.Now().UnixNano())
}

func (m *Manager) forgetLeases() {
	for _, lease := range core.ListCached[*coordinationv1.Lease](m.Env, ResourceLeases) {
		m.Cache.Delete(ResourceLeases, lease.Namespace, lease.Name)
	}
}

// ElectKeeper determines the keeper. The loop calls it when the members have changed.
func (m *Manager) ElectKeeper() {
	all := slices.DeleteFunc(m.hosts.MemberNames(), func(name string) bool { return !m.Fleet.IsDoor(name) })
	reachable := slices.DeleteFunc(slices.Clone(all), func(name string) bool {
		return name != m.Node.Name && !m.hosts.Members[name].Alive || name == m.Node.Name && m.RemovedReason != ""
	})
	if slices.Equal(all, m.doors.doors) && slices.Equal(reachable, m.doors.alive) {
		return
	}
	m.doors.doors, m.doors.alive = all, reachable
	k := &Keeper{Doors: all}
	if isMajority(reachable, all) {
		k.host = reachable[0]
	} else {
		k.err = fmt.Errorf("%s can reach only %d of the fleet's %d doors, and more than half are needed", m.Node.Name, len(reachable), len(all))
	}
	if last := m.Keeper.current.Swap(k); last == nil || last.host != k.host {
		m.doors.since = m.Now()
		m.forgetLeases()
	}
}

// WriteLease executes a write of a Lease. The API sends such writes only to the keeper.
func (m *Manager) WriteLease(w api.Write) (api.Object, error) {
	m.BeginRound()
	if host, _ := m.Keeper.Host(); host != m.Node.Name {
		return nil, apierrors.NewServiceUnavailable(m.Node.Name + " no longer manages the fleet's Leases: try again")
	}
	current, exists := m.Cache.Get(ResourceLeases, w.Namespace, w.Name)
	lease, _ := w.Object.(*coordinationv1.Lease)
	renewed := !w.Create && !exists && lease != nil && m.mayBeHeld(lease) > 0 && m.isRecent(lease)
	if !renewed {
		if err := core.CheckPreconditions(w, current, exists); err != nil {
			return nil, err
		}
	}
	if wait := m.mayBeHeld(lease); w.Create && wait > 0 {
		return nil, apierrors.NewServiceUnavailable(fmt.Sprintf(
			"%s has just started to manage the fleet's Leases and does not know the holder of this Lease yet: try again in %s", m.Node.Name, wait.Round(time.Second)))
	}
	switch {
	case w.DryRun:
		return w.Object, nil
	case lease == nil:
		return m.Cache.Delete(ResourceLeases, w.Namespace, w.Name), nil
	case !exists && m.Cache.Len(ResourceLeases) >= maxLeases:
		return nil, apierrors.NewForbidden(ResourceLeases, w.Name, fmt.Errorf("the limit of %d Leases is reached: delete unused Leases", maxLeases))
	}
	if lease.UID == "" {
		lease.UID, lease.CreationTimestamp = types.UID(uuid.NewString()), metav1.NewTime(m.Now())
	}
	return m.Cache.Set(ResourceLeases, lease), nil
}

// mayBeHeld returns how much longer a client may hold a Lease that this host does not know.
func (m *Manager) mayBeHeld(lease *coordinationv1.Lease) time.Duration {
	return durationOf(lease) + DetectionSkew - m.Now().Sub(m.doors.since)
}

// isRecent reports whether a Lease was renewed within its duration. A partition may have delayed the renewal while another leader was
// elected.
func (m *Manager) isRecent(lease *coordinationv1.Lease) bool {
	return lease.Spec.RenewTime != nil && m.Now().Sub(lease.Spec.RenewTime.Time).Abs() < durationOf(lease)
}

func durationOf(lease *coordinationv1.Lease) time.Duration {
	if lease == nil || lease.Spec.LeaseDurationSeconds == nil {
		return DefaultLease
	}
	return min(time.Duration(*lease.Spec.LeaseDurationSeconds)*time.Second, longestLease)
}
