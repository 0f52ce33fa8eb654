package agent

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/singleflight"
	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
)

// Clients elect a leader among them with a Lease: who writes its name there first leads, and the others wait until the Lease was not
// renewed for as long as it says. So there has to be one host that knows who was first, the keeper. It is the first door by name of those
// that are heard, as long as these are more than half of all; the other hosts pass on what they are asked (api.Options.Keeper). Hosts
// that are cut off from that half have no keeper, so the leader there gives up before the other side elects another one. A keeper that was
// cut off may not have noticed it: it pings doors before it writes. One whose process stood still forgets the Leases.
//
// Leases are in the keeper's memory only. After a restart, or when another host becomes the keeper, it knows none. Then it creates none for
// as long as an unknown one may last, but takes those that are renewed: only their holders do that.

const (
	maxLeases = 1000
	// defaultLease is how long a Lease lasts that does not say it; longestLease bounds how long the creation of one is refused.
	defaultLease = 15 * time.Second
	longestLease = 5 * time.Minute
	// answersLast is how long the answers of the doors count.
	answersLast = 2 * time.Second
	// maxAsked bounds the doors that are asked in a fleet of many. It is odd, so that no half is as good as the other.
	maxAsked = 15
	// stalledAfter is the time between two turns of the loop after which others may have chosen another keeper.
	stalledAfter = 2 * tick
	// detectionSkew is by how much hosts may differ in when they notice that one is not heard any more.
	detectionSkew = 5 * time.Second
)

var resourceLeases = coordinationv1.Resource("leases")

// leaseDoors is what the loop knows of the keeper.
type leaseDoors struct {
	doors []string  // of the fleet
	alive []string  // those of them that are alive
	since time.Time // when the keeper changed last, or forgot the Leases
}

// keeper is the host that keeps the fleet's Leases, or why there is none.
type keeper struct {
	host     string
	err      error
	doors    []string // of the fleet
	check    singleflight.Group
	answered time.Time // when enough doors answered last; only check touches it
}

// confirm returns an error unless enough doors answer. Requests that come at the same time share one check.
func (k *keeper) confirm(self string, ping func(node string) bool) error {
	_, err, _ := k.check.Do("", func() (any, error) { return nil, k.askDoors(self, ping) })
	return err
}

func (k *keeper) askDoors(self string, ping func(node string) bool) error {
	began := time.Now()
	if began.Sub(k.answered) < answersLast {
		return nil
	}
	asked := k.doors
	if len(asked) > maxAsked {
		asked = slices.Clone(asked)
		rand.Shuffle(len(asked), func(i, j int) { asked[i], asked[j] = asked[j], asked[i] })
		asked = asked[:maxAsked]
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
	var heard []string
	for range asked {
		if door := <-answers; door != "" {
			heard = append(heard, door)
		}
		if isMajority(heard, asked) {
			k.answered = began
			return nil
		}
	}
	return fmt.Errorf("%d of %d doors answer %s, and more than half are needed", len(heard), len(asked), self)
}

// isMajority reports whether some of the doors are more than half of all. Of two halves the one with the first door counts: in a fleet of two
// doors that is one host.
func isMajority(some, all []string) bool {
	return 2*len(some) > len(all) || 2*len(some) == len(all) && len(all) > 0 && slices.Contains(some, all[0])
}

// keeperView shows the keeper to the API. Any goroutine may use it.
type keeperView struct {
	now     func() time.Time
	current atomic.Pointer[keeper]
	turned  atomic.Int64 // when the last round of the loop began, by the wall clock, in Unix nanoseconds
}

// confirm returns an error unless enough doors answer the keeper.
func (v *keeperView) confirm(self string, ping func(node string) bool) error {
	if k := v.current.Load(); k != nil {
		return k.confirm(self, ping)
	}
	return nil
}

// host returns the host that keeps the fleet's Leases, or an error that says why there is none.
func (v *keeperView) host() (string, error) {
	k := v.current.Load()
	switch {
	case k == nil:
		return "", errors.New("picketd has just started")
	case v.isStalled():
		return "", errors.New("picketd stood still and has to find out what has changed")
	}
	return k.host, k.err
}

// isStalled reports whether the last turn of the loop began long ago. It reads the wall clock: the other one stops while a machine sleeps.
func (v *keeperView) isStalled() bool {
	return time.Duration(v.now().UnixNano()-v.turned.Load()) > stalledAfter
}

// beginRound forgets the Leases when this host stood still. Until then keeperView.host fails, so nobody is shown the old ones.
func (l *loop) beginRound() {
	if l.keeper.isStalled() {
		l.leases.since = l.now()
		l.forgetLeases()
	}
	l.keeper.turned.Store(l.now().UnixNano())
}

func (l *loop) forgetLeases() {
	for _, lease := range listCached[*coordinationv1.Lease](l, resourceLeases) {
		l.cache.Delete(resourceLeases, lease.Namespace, lease.Name)
	}
}

// electKeeper finds the keeper again. The loop calls it when hosts come and go.
func (l *loop) electKeeper() {
	all := slices.DeleteFunc(l.memberNames(), func(name string) bool { return !l.fleet.isDoor(name) })
	heard := slices.DeleteFunc(slices.Clone(all), func(name string) bool {
		return name != l.node.Name && !l.members[name].Alive || name == l.node.Name && l.removedReason != ""
	})
	if slices.Equal(all, l.leases.doors) && slices.Equal(heard, l.leases.alive) {
		return
	}
	l.leases.doors, l.leases.alive = all, heard
	k := &keeper{doors: all}
	if isMajority(heard, all) {
		k.host = heard[0]
	} else {
		k.err = fmt.Errorf("%s hears %d of the fleet's %d doors, and more than half are needed", l.node.Name, len(heard), len(all))
	}
	if last := l.keeper.current.Swap(k); last == nil || last.host != k.host {
		l.leases.since = l.now()
		l.forgetLeases()
	}
}

// writeLease carries out a write of a Lease. The API asks only the keeper for it.
func (l *loop) writeLease(w api.Write) (api.Object, error) {
	l.beginRound()
	if host, _ := l.keeper.host(); host != l.node.Name {
		return nil, apierrors.NewServiceUnavailable(l.node.Name + " does not keep the fleet's Leases any more: try again")
	}
	current, exists := l.cache.Get(resourceLeases, w.Namespace, w.Name)
	lease, _ := w.Object.(*coordinationv1.Lease)
	renewed := !w.Create && !exists && lease != nil && l.mayBeHeld(lease) > 0 && l.isRecent(lease)
	if !renewed {
		if err := checkPreconditions(w, current, exists); err != nil {
			return nil, err
		}
	}
	if wait := l.mayBeHeld(lease); w.Create && wait > 0 {
		return nil, apierrors.NewServiceUnavailable(fmt.Sprintf(
			"%s has begun to keep the fleet's Leases and does not know yet who holds this one: try again in %s", l.node.Name, wait.Round(time.Second)))
	}
	switch {
	case w.DryRun:
		return w.Object, nil
	case lease == nil:
		return l.cache.Delete(resourceLeases, w.Namespace, w.Name), nil
	case !exists && l.cache.Len(resourceLeases) >= maxLeases:
		return nil, apierrors.NewForbidden(resourceLeases, w.Name, fmt.Errorf("there are %d already: delete those that nobody needs", maxLeases))
	}
	if lease.UID == "" {
		lease.UID, lease.CreationTimestamp = types.UID(uuid.NewString()), metav1.NewTime(l.now())
	}
	return l.cache.Set(resourceLeases, lease), nil
}

// mayBeHeld returns for how long somebody may still hold a Lease that this host does not know.
func (l *loop) mayBeHeld(lease *coordinationv1.Lease) time.Duration {
	return durationOf(lease) + detectionSkew - l.now().Sub(l.leases.since)
}

// isRecent reports whether a Lease was renewed just now. A renewal may have waited in the network while its sender was cut off and others
// elected another leader.
func (l *loop) isRecent(lease *coordinationv1.Lease) bool {
	return lease.Spec.RenewTime != nil && l.now().Sub(lease.Spec.RenewTime.Time).Abs() < durationOf(lease)
}

// durationOf returns how long a Lease lasts; nil is one that does not say it.
func durationOf(lease *coordinationv1.Lease) time.Duration {
	if lease == nil || lease.Spec.LeaseDurationSeconds == nil {
		return defaultLease
	}
	return min(time.Duration(*lease.Spec.LeaseDurationSeconds)*time.Second, longestLease)
}
