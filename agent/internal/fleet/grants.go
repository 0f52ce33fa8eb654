package fleet

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/runtime"
)

// Grants decides which ConfigMaps, Secrets and images another host may have: those referenced by the DaemonSets that are placed on the
// host, in the current template with the host's override or in the pod that the host still runs, by its unfinished Jobs, and by the
// bare pods and debug containers that a door has vouched for. Safe for concurrent use.
type Grants struct {
	Cache *cache.Cache
	Fleet *Connection
}

// MayRead reports whether a host may have the content of a ConfigMap or Secret. It is the policy behind cluster.Privacy.May, which
// objectReplica.records in cluster/replication_replica.go enforces.
func (g Grants) MayRead(node, key string) bool {
	if s, ok := objects.ParseSnapshotKey(key); ok {
		return g.mayReadSnapshot(node, s)
	}
	ref, err := objects.RefOf(key)
	if err != nil {
		return false
	}
	return g.anyPod(node, ref.Namespace, g.Fleet.hasContentVoucher, func(_ map[string]string, spec *corev1.PodSpec) bool {
		return slices.Contains(manifest.PodRefs(ref.Namespace, spec), ref)
	}) || g.usesAccountSecret(node, ref)
}

// usesAccountSecret reports whether a DaemonSet or Job on a host pulls with a Secret of its ServiceAccount. A bare pod gets these Secrets
// in its spec, because its voucher does not cover the account.
func (g Grants) usesAccountSecret(node string, ref manifest.Ref) bool {
	uses := func(_ map[string]string, spec *corev1.PodSpec) bool {
		secrets := podspec.WithAccountSecrets(objects.Accounts{Cache: g.Cache}, ref.Namespace, spec).ImagePullSecrets
		return slices.Contains(secrets, corev1.LocalObjectReference{Name: ref.Name})
	}
	return ref.Kind == manifest.KindSecret && (g.anyDaemon(node, ref.Namespace, uses) || g.anyJob(node, ref.Namespace, uses))
}

// anyPod reports whether names is true for a pod that a host runs or is to run. names also gets the annotations of the pod and its DaemonSet.
// vouched checks the voucher of a bare pod. A door needs no vouchers, because it could sign them.
func (g Grants) anyPod(
	node, namespace string, vouched func(node string, p *corev1.Pod) bool, names func(annotations map[string]string, spec *corev1.PodSpec) bool,
) bool {
	if g.anyDaemon(node, namespace, names) || g.anyJob(node, namespace, names) {
		return true
	}
	for _, p := range g.reportedPods(node) {
		inNamespace := namespace == metav1.NamespaceAll || p.Namespace == namespace
		if pods.IsBare(p) && inNamespace && names(p.Annotations, &p.Spec) && (g.Fleet.IsDoor(node) || vouched(node, p)) {
			return true
		}
		for _, c := range p.Spec.EphemeralContainers {
			if names(p.Annotations, podspec.Debug(c)) && (g.Fleet.IsDoor(node) || g.Fleet.HasDebugVoucher(node, namespace, p, c)) {
				return true
			}
		}
	}
	return false
}

// RunsAccount reports whether a DaemonSet or Job with a service account is placed on a host. Bare pods do not count, because their
// vouchers do not cover the account.
func (g Grants) RunsAccount(node, namespace, account string) bool {
	uses := func(_ map[string]string, spec *corev1.PodSpec) bool {
		return podspec.Account(spec) == account
	}
	return g.anyDaemon(node, namespace, uses) || g.anyJob(node, namespace, uses)
}

// anyJob is anyPod for the pods of unfinished Jobs.
func (g Grants) anyJob(node, namespace string, names func(annotations map[string]string, spec *corev1.PodSpec) bool) bool {
	return slices.ContainsFunc(g.Cache.List(objects.ResourceJobs, namespace, nil, nil), func(o cache.Object) bool {
		j := o.(*batchv1.Job)
		if manifest.IsJobFinished(j) {
			return false
		}
		n, known := g.Cache.Get(nodes.Resource, "", node)
		if !known || !daemonset.Place(job.AsDaemonSet(j), nodes.ForPlacement(n.(*corev1.Node))).ShouldContinue {
			return false
		}
		t := &j.Spec.Template
		if spec := overrides.Spec(t, overrides.Of(t).Match(n.GetLabels())); spec == nil || !names(labels.Merge(j.Annotations, t.Annotations), spec) {
			return false
		}
		stored, _ := g.Fleet.Store.Get(objects.Key(manifest.RefOf(j)))
		_, b, err := objects.Read(stored)
		return err == nil && b.Scope.Has(node)
	})
}

// anyDaemon is anyPod for the pods of DaemonSets.
func (g Grants) anyDaemon(node, namespace string, names func(annotations map[string]string, spec *corev1.PodSpec) bool) bool {
	n, known := g.Cache.Get(nodes.Resource, "", node)
	if !known {
		return false
	}
	nodeLabels, placement := n.GetLabels(), nodes.ForPlacement(n.(*corev1.Node))
	for _, o := range g.Cache.List(objects.ResourceDaemonSets, namespace, nil, nil) {
		ds := o.(*appsv1.DaemonSet)
		placed := daemonset.Select(ds, placement).ShouldContinue
		if !placed && !g.retainsPod(ds, placement) {
			continue
		}
		named := func(t *corev1.PodTemplateSpec, override int) bool {
			spec := overrides.Spec(t, override)
			return spec != nil && names(labels.Merge(ds.Annotations, t.Annotations), spec)
		}
		current := &ds.Spec.Template
		set := overrides.Of(current)
		matched := set.Match(nodeLabels)
		if placed && named(current, matched) {
			return true
		}
		// The labels may have changed since the pod was created, but a host gets nothing by its status that it could not get by its labels.
		status := PodHosts{g.Fleet}.StatusOf(node, ds)
		t, claimed := g.templateOf(ds, status.Revision), int(status.Override)
		isCurrent := set.Len() > 0 && equality.Semantic.DeepEqual(t, current)
		if t == nil || (isCurrent && claimed == matched) || !overrides.Of(t).CanClaim(claimed, nodeLabels, nodes.IsTrustedLabel) {
			continue
		}
		inCurrent := func(spec *corev1.PodSpec) bool { return names(labels.Merge(ds.Annotations, current.Annotations), spec) }
		if named(t, claimed) && (isCurrent || !reservedForOthers(current, nodeLabels, inCurrent)) {
			return true
		}
	}
	return false
}

// reservedForOthers reports whether names is true for some variants of a template, but for none that a host can claim. The host must not
// get around this by reporting an earlier revision.
func reservedForOthers(t *corev1.PodTemplateSpec, nodeLabels map[string]string, names func(*corev1.PodSpec) bool) (reserved bool) {
	set := overrides.Of(t)
	if set.Len() == 0 || !slices.ContainsFunc(slices.Collect(overrides.Parts(t)), names) { // avoids rendering
		return false
	}
	for i, variant := range set.Variants(t) {
		if !names(&variant.Spec) {
			continue
		}
		if set.CanClaim(i, nodeLabels, nodes.IsTrustedLabel) {
			return false
		}
		reserved = true
	}
	return reserved
}

// reportedPods returns the pods.Set.ExtraPods in a host's report.
func (g Grants) reportedPods(node string) []*corev1.Pod {
	report, err := nodes.StoredReport(g.Fleet.Store, node)
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(report.Pods, func(p *corev1.Pod) bool { return p == nil })
}

// templateOf returns the template of a revision; nil if it is not in the DaemonSet's history.
func (g Grants) templateOf(ds *appsv1.DaemonSet, revision string) *corev1.PodTemplateSpec {
	for _, o := range g.Cache.List(objects.ResourceRevisions, ds.Namespace, nil, nil) {
		r := o.(*appsv1.ControllerRevision)
		if r.Labels[appsv1.ControllerRevisionHashLabelKey] != revision || !slices.ContainsFunc(r.OwnerReferences, func(of metav1.OwnerReference) bool { return of.UID == ds.UID }) {
			continue
		}
		if template, err := daemonset.Template(r); err == nil {
			return template
		}
	}
	return nil
}

// MayPull reports whether a host may fetch content from one of the repositories, which requires that one of its pods uses the repository.
// Registries also grant permissions per repository.
func (g Grants) MayPull(node string, repositories []string) bool {
	return g.anyPod(node, metav1.NamespaceAll, g.Fleet.hasImageVoucher, func(annotations map[string]string, spec *corev1.PodSpec) bool {
		return !manifest.OnlyFromRegistry(annotations) && UsesRepository(spec, repositories)
	})
}

// UsesRepository reports whether a pod has an image from one of the repositories.
func UsesRepository(spec *corev1.PodSpec, repositories []string) bool {
	return slices.ContainsFunc(podspec.Images(spec), func(i podspec.Image) bool {
		return slices.Contains(repositories, runtime.ImageRepository(i.Reference))
	})
}
