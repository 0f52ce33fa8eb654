package dashboard

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/statusof"
)

// times are the values of an object's fields that its messages may name, sorted and as messages write them. Browsers show those as
// relative times, and any other text as it is.
type times []string

func (list *times) add(t time.Time) {
	if t.IsZero() {
		return
	}
	text := t.UTC().Format(time.RFC3339)
	if i, isListed := slices.BinarySearch(*list, text); !isListed {
		*list = slices.Insert(*list, i, text)
	}
}

func (list *times) addOptional(t *metav1.Time) {
	if t != nil {
		list.add(t.Time)
	}
}

// timesOfUpdate returns the times of a DaemonSet's waves, hosts and check.
func timesOfUpdate(why *whyinfo.Why) (list times) {
	for _, w := range why.Waves {
		list.addOptional(w.Until)
	}
	for _, h := range why.Hosts {
		list.addOptional(h.Until)
		list.addOptional(h.FailsAt)
		if h.State == reasons.Silent {
			list.addOptional(h.Since)
		}
	}
	if why.Check != nil {
		for _, r := range why.Check.Hosts {
			list.add(r.FailedAt)
			list.add(r.Until)
		}
	}
	return list
}

// timesOfHost returns when a host became ready or unreachable, and when it last reported.
func timesOfHost(node *corev1.Node) (list times) {
	ready := statusof.Node(node, corev1.NodeReady)
	list.add(ready.LastTransitionTime.Time)
	list.add(ready.LastHeartbeatTime.Time)
	return list
}
