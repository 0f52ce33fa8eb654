package nodes

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// StatusUnit is the unit of a host's status about itself; all other units are DaemonSets.
const StatusUnit = ""

// Status is the status that a host reports about itself.
type Status struct {
	ContainerdUp bool
	GoingDown    bool      // the machine shuts down or the host leaves: pods stop
	Outdated     bool      // its picketd does not support the fleet level, and plans nothing
	Deleted      bool      // deleted from the fleet; not encoded, so only clients of this host see it
	Since        time.Time // when one of these last changed
	Pressures    [pressureKinds]pressureState
	// StorageError is why the host cannot save, and StorageSince since when. Such a host cannot publish a new Report either.
	StorageError string
	StorageSince time.Time
	// DiskUser is sent with a StorageError, in place of the condition in the Report.
	DiskUser DiskUser
}

// These limits keep a Status below cluster.MaxStatus. maxStorageFields is for the StorageError and the DiskUser together.
const (
	maxStorageError  = 80
	maxStorageFields = 90
)

// WithStorageError returns the status with another StorageError, which it shortens; "" removes it.
func (w Status) WithStorageError(message string, now time.Time) Status {
	message = cutText(message, maxStorageError)
	switch {
	case message == "":
		w.StorageSince = time.Time{}
	case w.StorageError == "":
		w.StorageSince = now
	}
	w.StorageError = message
	return w
}

func cutText(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit-len("…")], "") + "…"
}

type pressureState struct {
	On    bool
	Since time.Time
}

// A Status is encoded as: format 2 | flags: 1 containerd is up, 2 going down, 4 << n pressure n, 32 outdated, 64 storage error | since,
// then the time of each pressure, in Unix seconds | with flag 64: its time, the length of its text, the text, and perhaps a DiskUser.
// Later releases add flags, and fields at the end; a release ignores unknown additions.
const (
	statusFormat   = 2
	flagContainerd = 1
	flagGoingDown  = 2
	flagPressure   = 4
	flagOutdated   = flagPressure << pressureKinds
	flagStorage    = flagOutdated << 1
)

// NewStatus returns the initial status of a host whose agent has just started.
func NewStatus(now time.Time) Status {
	w := Status{Since: now}
	for i := range w.Pressures {
		w.Pressures[i].Since = now
	}
	return w
}

// Encode returns the status as it is sent.
func (w Status) Encode() []byte {
	flags := byte(0)
	if w.ContainerdUp {
		flags |= flagContainerd
	}
	if w.GoingDown {
		flags |= flagGoingDown
	}
	if w.Outdated {
		flags |= flagOutdated
	}
	times := binary.AppendVarint(nil, w.Since.Unix())
	for i, p := range w.Pressures {
		if p.On {
			flags |= flagPressure << i
		}
		times = binary.AppendVarint(times, p.Since.Unix())
	}
	if w.StorageError != "" {
		flags |= flagStorage
		user := w.DiskUser.encode()
		text := cutText(w.StorageError, min(maxStorageError, maxStorageFields-len(user)))
		times = append(binary.AppendVarint(times, w.StorageSince.Unix()), byte(len(text)))
		times = append(append(times, text...), user...)
	}
	return append([]byte{statusFormat, flags}, times...)
}

// DecodeStatus reads what Encode has written, here or in another release.
func DecodeStatus(b []byte) (Status, error) {
	if len(b) < 2 || b[0] != statusFormat {
		return Status{}, errors.New("the status is from an incompatible release of picketd")
	}
	flags, rest := b[1], b[2:]
	w := Status{ContainerdUp: flags&flagContainerd != 0, GoingDown: flags&flagGoingDown != 0, Outdated: flags&flagOutdated != 0}
	times := []*time.Time{&w.Since}
	for i := range w.Pressures {
		w.Pressures[i].On = flags&(flagPressure<<i) != 0
		times = append(times, &w.Pressures[i].Since)
	}
	if flags&flagStorage != 0 {
		times = append(times, &w.StorageSince)
	}
	for _, at := range times {
		seconds, n := binary.Varint(rest)
		if n <= 0 {
			return Status{}, errors.New("the status has invalid timestamps")
		}
		*at, rest = time.Unix(seconds, 0), rest[n:]
	}
	if flags&flagStorage != 0 {
		if len(rest) == 0 || len(rest) <= int(rest[0]) {
			return Status{}, errors.New("the storage error in the status is truncated")
		}
		end := 1 + int(rest[0])
		w.StorageError = strings.ToValidUTF8(string(rest[1:end]), "")
		w.DiskUser = decodeDiskUser(rest[end:])
	}
	return w, nil
}

// Conditions returns the Node's conditions, with a kubelet's types and in its order.
func (w Status) Conditions() []corev1.NodeCondition {
	var list []corev1.NodeCondition
	for i, p := range w.Pressures {
		status, text := corev1.ConditionFalse, PressureNames[i].enoughText
		if p.On {
			status, text = corev1.ConditionTrue, PressureNames[i].shortText
		}
		list = append(list, newCondition(PressureNames[i].Condition, status, text, p.Since))
	}
	return append(list, w.Ready())
}

// Ready returns the condition Ready.
func (w Status) Ready() corev1.NodeCondition {
	switch {
	case w.Deleted:
		return newCondition(corev1.NodeReady, corev1.ConditionFalse,
			reasonText{reasons.NodeDeleted, "this host was deleted from the fleet and runs no pods"}, w.Since)
	case w.GoingDown:
		return newCondition(corev1.NodeReady, corev1.ConditionFalse, reasonText{reasons.NodeShutdown, "node is shutting down"}, w.Since)
	case w.Outdated:
		return newCondition(corev1.NodeReady, corev1.ConditionFalse,
			reasonText{reasons.PicketdOutdated, "picketd is too old for the fleet, so this host applies no changes until you upgrade it; running containers " +
				"are not affected"}, w.Since)
	case !w.ContainerdUp:
		return newCondition(corev1.NodeReady, corev1.ConditionFalse,
			reasonText{reasons.ContainerdUnreachable, "containerd does not answer; running containers are not affected"}, w.Since)
	}
	return newCondition(corev1.NodeReady, corev1.ConditionTrue, reasonText{reasons.PicketReady, "picketd and containerd are running"}, w.Since)
}

// Unknown is the Health of a host whose status is not known: all conditions are Unknown, for the same reason.
type Unknown struct {
	Reason, Message string
	Since           time.Time
	// ShutDownAt is when the host announced its shutdown; zero if it did not. It is the last heartbeat of the conditions.
	ShutDownAt time.Time
}

// Conditions returns the Node's conditions, like those of a Status.
func (u Unknown) Conditions() []corev1.NodeCondition {
	var list []corev1.NodeCondition
	for _, names := range PressureNames {
		list = append(list, u.conditionOf(names.Condition))
	}
	return append(list, u.Ready())
}

// Ready returns the condition Ready.
func (u Unknown) Ready() corev1.NodeCondition { return u.conditionOf(corev1.NodeReady) }

func (u Unknown) conditionOf(kind corev1.NodeConditionType) corev1.NodeCondition {
	c := newCondition(kind, corev1.ConditionUnknown, reasonText{u.Reason, u.Message}, u.Since)
	if !u.ShutDownAt.IsZero() {
		c.LastHeartbeatTime = metav1.NewTime(u.ShutDownAt)
	}
	return c
}

func newCondition(kind corev1.NodeConditionType, status corev1.ConditionStatus, text reasonText, since time.Time) corev1.NodeCondition {
	return corev1.NodeCondition{
		Type: kind, Status: status, Reason: text.reason, Message: text.message,
		LastHeartbeatTime: metav1.NewTime(since), LastTransitionTime: metav1.NewTime(since),
	}
}

// pressureTaints returns the taints for pressure conditions. They keep new pods away that do not tolerate them; DaemonSets' pods do.
func pressureTaints(conditions []corev1.NodeCondition) []corev1.Taint {
	var taints []corev1.Taint
	for _, c := range conditions {
		for _, names := range PressureNames {
			if c.Type == names.Condition && c.Status == corev1.ConditionTrue {
				taints = append(taints, corev1.Taint{Key: names.taint, Effect: corev1.TaintEffectNoSchedule})
			}
		}
	}
	return taints
}

// isDerivedTaint reports whether a taint is derived from a condition or from spec.unschedulable. Users cannot write such taints.
func isDerivedTaint(t corev1.Taint) bool {
	for _, names := range PressureNames {
		if t.Key == names.taint {
			return true
		}
	}
	return t.Key == corev1.TaintNodeUnschedulable
}

// unreachableTaints returns the taint that Kubernetes shows on an unreachable Node. Here it is only informational: no host evaluates it.
func (n *Node) unreachableTaints() []corev1.Taint {
	u, ok := n.Health.(Unknown)
	if !ok {
		return nil
	}
	return []corev1.Taint{{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoSchedule, TimeAdded: new(metav1.NewTime(u.Since))}}
}

// isUnreachable reports whether a taint comes from unreachableTaints. The taints that users write have no TimeAdded.
func isUnreachable(t corev1.Taint) bool {
	return t.Key == corev1.TaintNodeUnreachable && t.Effect == corev1.TaintEffectNoSchedule && t.TimeAdded != nil
}

// ForPlacement returns the Node as its own host sees it for scheduling: without the taint unreachable.
func ForPlacement(n *corev1.Node) *corev1.Node {
	if !slices.ContainsFunc(n.Spec.Taints, isUnreachable) {
		return n
	}
	seen := *n
	seen.Spec.Taints = slices.DeleteFunc(slices.Clone(n.Spec.Taints), isUnreachable)
	return &seen
}
