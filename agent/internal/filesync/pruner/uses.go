package pruner

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/store/registry"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/prune"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/rbac"
)

// This file finds the objects that pods and Services depend on. Its functions run in the loop.

// listUses returns the value of prune.Input.Uses. dropped is the value of prune.Input.Stored.
func (p *Pruner) listUses(dropped map[prune.Ref]prune.Stored) (map[prune.Ref][]prune.Ref, error) {
	isDropped := func(ref manifest.Ref) bool { _, ok := dropped[prune.Ref(ref)]; return ok }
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
		uses[prune.Ref(manifest.RefOf(ds))], err = p.usedByDaemonSet(ds, body.Revisions)
		if err != nil {
			return nil, err
		}
	}
	for _, j := range core.ListCached[*batchv1.Job](p.Env, objects.ResourceJobs) {
		if !manifest.IsJobFinished(j) || j.Status.Active > 0 { // the pods of a failed Job continue
			uses[prune.Ref(manifest.RefOf(j))] = p.usedByTemplate(j.Namespace, &j.Spec.Template)
		}
	}
	for _, s := range core.ListCached[*corev1.Service](p.Env, objects.ResourceServices) {
		user := prune.Ref(manifest.RefOf(s))
		for _, ref := range registry.RangesNeededBy(p.Env, s, isDropped) {
			uses[user] = append(uses[user], prune.Ref(ref))
		}
	}
	all := core.OwnPods(p.Env)
	for _, n := range p.Hosts.Nodes {
		all = append(all, n.Report.Pods...)
	}
	for _, pod := range all {
		if pods.IsBare(pod) && !pods.IsFinished(pod) {
			uses[prune.Ref{Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name}] = p.usedByPod(pod.Namespace, &pod.Spec)
		}
	}
	p.addPermissions(uses, isDropped)
	return uses, nil
}

// addPermissions adds the bindings and roles of each ServiceAccount to its users, unless objects that stay grant the same, as after a rename.
func (p *Pruner) addPermissions(uses map[prune.Ref][]prune.Ref, isDropped func(manifest.Ref) bool) {
	all := rbac.Policy{
		Roles:               core.ListCached[*rbacv1.Role](p.Env, objects.Resources["Role"]),
		RoleBindings:        core.ListCached[*rbacv1.RoleBinding](p.Env, objects.Resources["RoleBinding"]),
		ClusterRoles:        core.ListCached[*rbacv1.ClusterRole](p.Env, objects.Resources["ClusterRole"]),
		ClusterRoleBindings: core.ListCached[*rbacv1.ClusterRoleBinding](p.Env, objects.Resources["ClusterRoleBinding"]),
	}
	rest := all.Without(func(ref rbac.Ref) bool { return isDropped(manifest.Ref(ref)) })
	byAccount := map[prune.Ref][]rbac.Ref{}
	for user, used := range uses {
		for _, ref := range used {
			if _, known := byAccount[ref]; !known && ref.Kind == manifest.KindServiceAccount {
				byAccount[ref] = all.Needed(rbac.ServiceAccount(ref.Namespace, ref.Name), rest)
			}
			for _, needed := range byAccount[ref] {
				uses[user] = append(uses[user], prune.Ref(needed))
			}
		}
	}
}

// usedByDaemonSet returns the objects that the template refers to, or a revision that a host still runs or may return to.
func (p *Pruner) usedByDaemonSet(ds *appsv1.DaemonSet, revisions []*appsv1.ControllerRevision) ([]prune.Ref, error) {
	refs := p.usedByTemplate(ds.Namespace, &ds.Spec.Template)
	name := types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}
	needed := slices.Concat(p.Progress.RevisionsOf(name), p.returnRevisions(name))
	for _, r := range revisions {
		if !slices.Contains(needed, r.Labels[appsv1.ControllerRevisionHashLabelKey]) {
			continue
		}
		template, err := daemonset.Template(r)
		if err != nil {
			return nil, fmt.Errorf("cannot read revision %d of %s: %w", r.Revision, manifest.RefOf(ds), err)
		}
		refs = append(refs, p.usedByTemplate(ds.Namespace, template)...)
	}
	return refs, nil
}

// returnRevisions returns the revisions that an undo of an unfinished update, or an automatic rollback, would return to.
func (p *Pruner) returnRevisions(name types.NamespacedName) []string {
	d := p.Specs.Entries[name]
	if d == nil || d.Object == nil {
		return nil
	}
	return daemonset.MayReturnTo(d.Object, d.Revisions, p.Progress.StatusesOf(d), p.Now())
}

// usedByTemplate is usedByPod for a template and all its overrides.
func (p *Pruner) usedByTemplate(namespace string, template *corev1.PodTemplateSpec) (refs []prune.Ref) {
	for _, variant := range overrides.Of(template).Variants(template) {
		refs = append(refs, p.usedByPod(namespace, &variant.Spec)...)
	}
	return refs
}

// usedByPod returns the objects that a pod refers to, and the image pull Secrets that it gets from its ServiceAccount.
func (p *Pruner) usedByPod(namespace string, spec *corev1.PodSpec) (refs []prune.Ref) {
	spec = podspec.WithAccountSecrets(objects.Accounts{Cache: p.Cache}, namespace, spec)
	for _, ref := range podspec.Objects(namespace, spec) {
		refs = append(refs, prune.Ref(ref))
	}
	return refs
}
