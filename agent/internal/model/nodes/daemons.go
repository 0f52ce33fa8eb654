package nodes

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/advice/condition"
)

// DaemonFields are the conditions and annotations that the pods of a host wrote on its Node. The maps are replaced, never modified.
type DaemonFields struct {
	Conditions  map[string]DaemonField[corev1.NodeCondition] `json:"conditions,omitempty"` // by type
	Annotations map[string]DaemonField[string]               `json:"annotations,omitempty"`
}

// IsZero reports whether there are no fields.
func (f DaemonFields) IsZero() bool { return len(f.Conditions) == 0 && len(f.Annotations) == 0 }

// DaemonField is a value with its last writer.
type DaemonField[T any] struct {
	Value T `json:"value"`
	Owner
	// Applier is cache.NodeChange.Applier.
	Applier string `json:"applier,omitempty"`
}

// Owner is the writer of a field. The field is removed when its owner has left the host.
type Owner struct {
	// Daemon is the namespace and name of the DaemonSet, or of a bare pod.
	Daemon string `json:"daemon"`
	// Pod is set for a condition with a heartbeat, which the daemon's next pod must confirm.
	Pod types.UID `json:"pod,omitempty"`
}

// IsReservedCondition reports whether daemons may not write a type of condition.
func IsReservedCondition(kind string) bool {
	_, own := condition.Lookup(corev1.NodeConditionType(kind))
	return own || hasPicketPrefix(kind)
}

// IsReservedAnnotation reports whether daemons may not write an annotation. The last applied configuration decides which labels and taints
// a user's next apply removes.
func IsReservedAnnotation(key string) bool {
	return key == corev1.LastAppliedConfigAnnotation || hasPicketPrefix(key)
}

func hasPicketPrefix(key string) bool {
	prefix, _, found := strings.Cut(strings.ToLower(key), "/")
	return found && strings.HasSuffix("."+prefix, ".picket.io")
}

// daemonConditions returns the conditions of daemons, sorted by type. Like Report.Problems, they are omitted while the host is unreachable.
func (n *Node) daemonConditions() (list []DaemonField[corev1.NodeCondition]) {
	if n.Ready().Status == corev1.ConditionUnknown {
		return nil
	}
	for _, kind := range slices.Sorted(maps.Keys(n.Report.Daemons.Conditions)) {
		if c := n.Report.Daemons.Conditions[kind]; !IsReservedCondition(string(c.Value.Type)) { // another host may have another release
			list = append(list, c)
		}
	}
	return list
}

// conditionReporters returns the value of daemonset.AnnotationConditionReporters.
func (n *Node) conditionReporters() string {
	var pairs []string
	for _, c := range n.daemonConditions() {
		pairs = append(pairs, string(c.Value.Type)+"="+c.Daemon)
	}
	return strings.Join(pairs, ",")
}

// withoutDaemonAnnotations returns the annotations of a user's write, without those of daemons that the user has left unchanged. shown has
// the annotations that the user has read. They decide, because the stored Report may already be newer.
func (n *Node) withoutDaemonAnnotations(written, shown map[string]string) (map[string]string, error) {
	users := n.userAnnotations(written)
	for key, value := range n.userAnnotations(shown) {
		if _, byUser := n.userFields().Annotations[key]; byUser {
			continue
		}
		got, kept := users[key]
		if by := n.Report.Daemons.Annotations[key].Daemon; !kept && by != "" {
			return nil, apierrors.NewForbidden(Resource, n.Name,
				fmt.Errorf("annotation %s belongs to the daemon %s and is removed with that daemon; you can overwrite the annotation, but not remove it", key, by))
		}
		if got == value {
			delete(users, key)
		}
	}
	return users, nil
}
