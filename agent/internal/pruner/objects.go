package pruner

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/agent/internal/registry"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/overrides"
	"github.com/picketd/picket/internal/prune"
)

// The functions of this file run in the loop.

// permanentNamespaces cannot be deleted, so it would not help to list them.
var permanentNamespaces = []string{metav1.NamespaceDefault, metav1.NamespaceSystem, metav1.NamespacePublic}

// readDropped returns the existing objects among those that the doors have dropped.
func (p *Pruner) readDropped(doors []prune.Door) map[prune.Ref]prune.Stored {
	stored := map[prune.Ref]prune.Stored{}
	for _, door := range doors {
		if door.Inventory == nil {
			continue
		}
		for _, d := range door.Inventory.Dropped {
			if _, done := stored[d.Ref]; done || d.Kind == manifest.KindNamespace && slices.Contains(permanentNamespaces, d.Name) {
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
	if stored.Unreadable = err != nil || o.Withheld; stored.Unreadable {
		return stored
	}
	// A server-side apply leaves the last-applied annotation alone, and so does not appear in the history.
	serverSide := func(e metav1.ManagedFieldsEntry) bool { return e.Operation == metav1.ManagedFieldsOperationApply }
	stored.ByHand = objects.HistoryOf(o).ByHand(object) || slices.ContainsFunc(object.GetManagedFields(), serverSide)
	return stored
}

// listUses returns the value of prune.Input.Uses.
func (p *Pruner) listUses() (map[prune.Ref][]prune.Ref, error) {
	uses := map[prune.Ref][]prune.Ref{}
	for _, o := range p.Store.All() {
		if o.Deleted || !strings.HasPrefix(o.Key, manifest.KindDaemonSet+"/") {
			continue
		}
		object, body, err := objects.Read(o)
		if err != nil {
			return nil, err
		}
		ds := object.(*appsv1.DaemonSet)
		if uses[prune.Ref(manifest.RefOf(ds))], err = p.usedByDaemonSet(ds, body.Revisions); err != nil {
			return nil, err
		}
	}
	for _, j := range core.ListCached[*batchv1.Job](p.Env, objects.ResourceJobs) {
		if !manifest.IsJobFinished(j) {
			uses[prune.Ref(manifest.RefOf(j))] = usedByTemplate(j.Namespace, &j.Spec.Template)
		}
	}
	for _, s := range core.ListCached[*corev1.Service](p.Env, objects.ResourceServices) {
		user := prune.Ref(manifest.RefOf(s))
		for _, ref := range registry.RangesNeededBy(p.Env, s) {
			uses[user] = append(uses[user], prune.Ref(ref))
		}
	}
	all := core.OwnPods(p.Env)
	for _, n := range p.Hosts.Nodes {
		all = append(all, n.Report.Pods...)
	}
	for _, pod := range all {
		if pods.IsBare(pod) && !pods.IsFinished(pod) {
			uses[prune.Ref{Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name}] = usedByPod(pod.Namespace, &pod.Spec)
		}
	}
	return uses, nil
}

// usedByDaemonSet returns the objects that the template refers to, or a revision that a host still runs.
func (p *Pruner) usedByDaemonSet(ds *appsv1.DaemonSet, revisions []*appsv1.ControllerRevision) ([]prune.Ref, error) {
	refs := usedByTemplate(ds.Namespace, &ds.Spec.Template)
	running := p.Progress.RevisionsOf(types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name})
	for _, r := range revisions {
		if !slices.Contains(running, r.Labels[appsv1.ControllerRevisionHashLabelKey]) {
			continue
		}
		template, err := daemonset.Template(r)
		if err != nil {
			return nil, fmt.Errorf("cannot read revision %d of %s: %w", r.Revision, manifest.RefOf(ds), err)
		}
		refs = append(refs, usedByTemplate(ds.Namespace, template)...)
	}
	return refs, nil
}

// usedByTemplate is usedByPod for a template and all its overrides.
func usedByTemplate(namespace string, template *corev1.PodTemplateSpec) (refs []prune.Ref) {
	for part := range overrides.Parts(template) {
		refs = append(refs, usedByPod(namespace, part)...)
	}
	return refs
}

// usedByPod returns the ConfigMaps, the Secrets, the ServiceAccount and the RuntimeClass of a pod.
func usedByPod(namespace string, spec *corev1.PodSpec) (refs []prune.Ref) {
	for _, ref := range manifest.PodRefs(namespace, spec) {
		refs = append(refs, prune.Ref(ref))
	}
	if name := cmp.Or(spec.ServiceAccountName, spec.DeprecatedServiceAccount); name != "" {
		refs = append(refs, prune.Ref{Kind: manifest.KindServiceAccount, Namespace: namespace, Name: name})
	}
	if spec.RuntimeClassName != nil {
		refs = append(refs, prune.Ref{Kind: manifest.KindRuntimeClass, Name: *spec.RuntimeClassName})
	}
	return refs
}

// hashObjects returns the value of prune.Inventory.Objects. Nodes do not affect pruning, and hosts forget them at different times.
func (p *Pruner) hashObjects() string {
	var lines []string
	for _, o := range p.Store.All() {
		if ref, err := objects.RefOf(o.Key); err == nil && !o.Deleted && ref.Kind != manifest.KindNode {
			lines = append(lines, fmt.Sprintf("%s %d %x\n", o.Key, o.Version.Generation, o.Version.Hash))
		}
	}
	slices.Sort(lines)
	return fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(lines, ""))))
}
