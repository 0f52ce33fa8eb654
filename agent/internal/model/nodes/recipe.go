package nodes

import (
	"bytes"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/spec/decodelimit"
)

// Recipe builds the Node of another host on demand, from its stored Report and the state that this host has observed. It is immutable.
type Recipe struct {
	name      string
	report    []byte
	written   *corev1.Node
	podRange  *PodRange
	health    Health
	conflict  *corev1.NodeCondition
	guarded   bool
	door      bool
	ephemeral bool
	rebooting fleetinfo.Reboot
}

// Recipe returns the recipe for the present Node. report is the host's encoded Report; nil if it has sent none.
func (n *Node) Recipe(report []byte) *Recipe {
	return &Recipe{
		name: n.Name, report: report, written: n.Written, podRange: n.Range, health: n.Health, conflict: n.Conflict,
		guarded: n.Guarded, door: n.Door, ephemeral: n.Ephemeral, rebooting: n.Rebooting,
	}
}

// Node returns the host's Node with its whole Report.
func (r *Recipe) Node() *Node {
	n := &Node{
		Name: r.name, Written: r.written, Range: r.podRange, Health: r.health, Conflict: r.conflict,
		Guarded: r.guarded, Door: r.door, Ephemeral: r.ephemeral, Rebooting: r.rebooting,
	}
	if len(r.report) > 0 {
		_ = decodelimit.Collection.Unmarshal(r.report, &n.Report) // the loop has reported the error
	}
	return n
}

// GetNamespace implements cache.Recipe.
func (r *Recipe) GetNamespace() string { return "" }

// GetName implements cache.Recipe.
func (r *Recipe) GetName() string { return r.name }

// Size implements cache.Recipe.
func (r *Recipe) Size() int { return len(r.report) }

// Make implements cache.Recipe.
func (r *Recipe) Make() cache.Object { return r.Node().Compose() }

// Same implements cache.Recipe. A Report has fields that its Node does not show, so different Reports may give the same Node.
func (r *Recipe) Same(other cache.Recipe) bool {
	o, ok := other.(*Recipe)
	if !ok || r.guarded != o.guarded || r.door != o.door || r.ephemeral != o.ephemeral || r.health != o.health || r.rebooting != o.rebooting ||
		!slices.Equal(r.podRange.Prefixes(), o.podRange.Prefixes()) ||
		!equality.Semantic.DeepEqual(r.conflict, o.conflict) || !equality.Semantic.DeepEqual(r.written, o.written) {
		return false
	}
	if (len(r.report) == 0) != (len(o.report) == 0) { // a host's first Report always changes its Node
		return false
	}
	return bytes.Equal(r.report, o.report) || equality.Semantic.DeepEqual(r.Make(), o.Make())
}

// Excluded implements cache.Recipe: only the whole Node has its labels.
func (r *Recipe) Excluded(labels.Selector, fields.Selector) bool { return false }
