package pruner

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/prune"
)

// The functions of this file run in the loop.

// permanentNamespaces cannot be deleted, so it would not help to list them.
var permanentNamespaces = []string{metav1.NamespaceDefault, metav1.NamespaceSystem, metav1.NamespacePublic}

// annotationHelmRelease is on every object of a Helm release. An adoption may change nothing else.
const annotationHelmRelease = "meta.helm.sh/release-name"

// readDropped returns the existing objects among those that the doors have dropped.
func (p *Pruner) readDropped(doors []prune.Door) map[prune.Ref]prune.Stored {
	stored := map[prune.Ref]prune.Stored{}
	for _, door := range doors {
		if door.Inventory == nil {
			continue
		}
		for _, d := range door.Inventory.Dropped {
			if _, done := stored[d.Ref]; done || (d.Kind == manifest.KindNamespace && slices.Contains(permanentNamespaces, d.Name)) {
				continue
			}
			if o, ok := p.Store.Get(objects.Key(manifest.Ref(d.Ref))); ok && objects.IsUserObject(o) {
				stored[d.Ref] = describeStored(o)
			}
		}
	}
	return stored
}

func describeStored(o cluster.Object) prune.Stored {
	stored := prune.Stored{Birth: o.Birth, Content: filesync.ContentID(o)}
	object, _, err := objects.Read(o)
	stored.Unreadable = err != nil || o.Withheld
	if stored.Unreadable {
		return stored
	}
	// A server-side apply and Helm's patches leave the last-applied annotation alone, and so do not appear in the history.
	serverSide := func(e metav1.ManagedFieldsEntry) bool { return e.Operation == metav1.ManagedFieldsOperationApply }
	_, inRelease := object.GetAnnotations()[annotationHelmRelease]
	stored.ByHand = inRelease || objects.HistoryOf(o).ByHand(object) || slices.ContainsFunc(object.GetManagedFields(), serverSide)
	return stored
}

// hashObjects returns a hash for prune.Inventory. Nodes do not affect pruning, and hosts forget them at different times.
func hashObjects(stored []cluster.Object) string {
	var lines []string
	for _, o := range stored {
		if ref, err := objects.RefOf(o.Key); err == nil && !o.Deleted && ref.Kind != manifest.KindNode {
			lines = append(lines, fmt.Sprintf("%s %d %x\n", o.Key, o.Version.Generation, o.Version.Hash))
		}
	}
	slices.Sort(lines)
	return fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(lines, ""))))
}
