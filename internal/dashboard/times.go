package dashboard

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/statusof"
)

// moment is the value of a field that a message may name.
type moment struct {
	At string `json:"at"` // as messages write it
	// IsDeadline is set if messages speak of the time as future, even after it has passed.
	IsDeadline bool `json:"isDeadline,omitempty"`
}

// times are the moments of an object, sorted. Browsers show them as relative times, and any other text as it is.
type times []moment

func (list *times) addPast(t time.Time)     { list.add(t, false) }
func (list *times) addDeadline(t time.Time) { list.add(t, true) }

func (list *times) add(t time.Time, isDeadline bool) {
	if t.IsZero() {
		return
	}

	m := moment{At: t.UTC().Format(time.RFC3339), IsDeadline: isDeadline}
	i, isListed := slices.BinarySearchFunc(*list, m, func(a, b moment) int { return strings.Compare(a.At, b.At) })
	if !isListed {
		*list = slices.Insert(*list, i, m)
	}
}

// timeOrZero returns the value of an optional field.
func timeOrZero(t *metav1.Time) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.Time
}

// timesOfUpdate returns the times of a DaemonSet's waves, hosts and check.
func timesOfUpdate(why *whyinfo.Why) (list times) {
	for _, w := range why.Waves {
		list.addDeadline(timeOrZero(w.Until))
	}
	for _, h := range why.Hosts {
		list.addDeadline(timeOrZero(h.Until))
		list.addDeadline(timeOrZero(h.FailsAt))
		if h.State == reasons.Silent {
			list.addPast(timeOrZero(h.Since))
		}
	}
	if why.Check != nil {
		for _, r := range why.Check.Hosts {
			list.addPast(r.FailedAt)
			list.addDeadline(r.Until)
		}
	}
	return list
}

// timesOfHost returns when a host became ready or unreachable, and when it last reported.
func timesOfHost(node *corev1.Node) (list times) {
	ready := statusof.Node(node, corev1.NodeReady)
	list.addPast(ready.LastTransitionTime.Time)
	list.addPast(ready.LastHeartbeatTime.Time)
	return list
}
