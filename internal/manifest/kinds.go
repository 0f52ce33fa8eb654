package manifest

import (
	"fmt"
	"reflect"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	nodev1 "k8s.io/api/node/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/internal/manifest/clustercidr"
	"github.com/picketd/picket/internal/text/typo"
)

// kind describes one kind of object that picket stores.
type kind struct {
	name       string
	gv         schema.GroupVersion
	namespaced bool
	empty      Object
	// inert kinds have no effect. They are stored because published manifests contain them, and kubectl applies, diffs and deletes a
	// manifest as a whole. Decode skips them.
	inert bool
	funcs objectFuncs
}

// kinds lists the stored kinds. init fills it, because the functions in its rows read it.
var kinds []kind

func init() {
	kinds = []kind{
		{KindDaemonSet, appsv1.SchemeGroupVersion, true, &appsv1.DaemonSet{}, false, kindFuncs[*appsv1.DaemonSet]{
			defaults: defaultDaemonSet, validate: validateDaemonSetWrite, warnings: daemonSetWarnings, ownMetadataWarnings: true,
		}},
		{KindJob, batchv1.SchemeGroupVersion, true, &batchv1.Job{}, false, kindFuncs[*batchv1.Job]{
			defaults: defaultJob, validate: validateJob, warnings: jobWarnings, ownMetadataWarnings: true,
		}},
		{KindConfigMap, corev1.SchemeGroupVersion, true, &corev1.ConfigMap{}, false, kindFuncs[*corev1.ConfigMap]{
			validate: withUpdate(validateConfigMap, validateConfigMapUpdate), warnings: configMapWarnings,
		}},
		{KindSecret, corev1.SchemeGroupVersion, true, &corev1.Secret{}, false, kindFuncs[*corev1.Secret]{
			defaults: defaultSecret, validate: withUpdate(validateSecret, validateSecretUpdate),
		}},
		{KindNamespace, corev1.SchemeGroupVersion, false, &corev1.Namespace{}, false, kindFuncs[*corev1.Namespace]{
			defaults: defaultNamespace,
		}},
		{KindNode, corev1.SchemeGroupVersion, false, &corev1.Node{}, false, kindFuncs[*corev1.Node]{
			defaults: clearUnstoredNodeFields, validate: validateNode, ownMetadataWarnings: true, // it stores no owners
		}},
		{clustercidr.Kind, clustercidr.GroupVersion, false, &clustercidr.ClusterCIDR{}, false, kindFuncs[*clustercidr.ClusterCIDR]{
			validate: validateClusterCIDR,
		}},
		{KindRuntimeClass, nodev1.SchemeGroupVersion, false, &nodev1.RuntimeClass{}, false, kindFuncs[*nodev1.RuntimeClass]{
			validate: validateRuntimeClass, warnings: runtimeClassWarnings,
		}},
		{KindService, corev1.SchemeGroupVersion, true, &corev1.Service{}, false, kindFuncs[*corev1.Service]{
			defaults: defaultService, validate: ifChanged(validateService), warnings: serviceWarnings,
		}},
		{KindServiceCIDR, networkingv1.SchemeGroupVersion, false, &networkingv1.ServiceCIDR{}, false, kindFuncs[*networkingv1.ServiceCIDR]{
			defaults: defaultServiceCIDR, validate: validateServiceCIDR,
		}},
		{KindServiceAccount, corev1.SchemeGroupVersion, true, &corev1.ServiceAccount{}, false, kindFuncs[*corev1.ServiceAccount]{}},
		{"Role", rbacv1.SchemeGroupVersion, true, &rbacv1.Role{}, false, kindFuncs[*rbacv1.Role]{
			validate: ifChanged(validateRole),
		}},
		{"RoleBinding", rbacv1.SchemeGroupVersion, true, &rbacv1.RoleBinding{}, false, kindFuncs[*rbacv1.RoleBinding]{
			defaults: func(b *rbacv1.RoleBinding) { defaultBinding(&b.RoleRef, b.Subjects) },
			validate: ifChanged(validateRoleBinding),
			warnings: func(b *rbacv1.RoleBinding) []Warning { return subjectWarnings(b, b.Subjects) },
		}},
		{"ClusterRole", rbacv1.SchemeGroupVersion, false, &rbacv1.ClusterRole{}, false, kindFuncs[*rbacv1.ClusterRole]{
			validate: ifChanged(validateClusterRole),
		}},
		{"ClusterRoleBinding", rbacv1.SchemeGroupVersion, false, &rbacv1.ClusterRoleBinding{}, false, kindFuncs[*rbacv1.ClusterRoleBinding]{
			defaults: func(b *rbacv1.ClusterRoleBinding) { defaultBinding(&b.RoleRef, b.Subjects) },
			validate: ifChanged(validateClusterRoleBinding),
			warnings: func(b *rbacv1.ClusterRoleBinding) []Warning { return subjectWarnings(b, b.Subjects) },
		}},
		{"PodDisruptionBudget", policyv1.SchemeGroupVersion, true, &policyv1.PodDisruptionBudget{}, true, kindFuncs[*policyv1.PodDisruptionBudget]{
			defaults: defaultBudget, validate: ifChanged(validateBudget),
		}},
		{"NetworkPolicy", networkingv1.SchemeGroupVersion, true, &networkingv1.NetworkPolicy{}, true, kindFuncs[*networkingv1.NetworkPolicy]{
			defaults: defaultNetworkPolicy, validate: ifChanged(validateNetworkPolicy),
		}},
		{"PriorityClass", schedulingv1.SchemeGroupVersion, false, &schedulingv1.PriorityClass{}, true, kindFuncs[*schedulingv1.PriorityClass]{
			defaults: defaultPriorityClass, validate: ifChanged(validatePriorityClass),
		}},
	}
}

// Resources returns the API resource of every kind, by the kind's name.
func Resources() map[string]schema.GroupResource {
	resources := map[string]schema.GroupResource{}
	for _, k := range kinds {
		plural, _ := meta.UnsafeGuessKindToResource(k.gv.WithKind(k.name))
		resources[k.name] = plural.GroupResource()
	}
	return resources
}

func kindNamed(name string) (kind, bool) {
	for _, k := range kinds {
		if k.name == name {
			return k, true
		}
	}
	return kind{}, false
}

func findKind(obj Object) (kind, bool) {
	for _, k := range kinds {
		if reflect.TypeOf(k.empty) == reflect.TypeOf(obj) {
			return k, true
		}
	}
	return kind{}, false
}

func kindOf(obj Object) kind {
	k, ok := findKind(obj)
	if !ok {
		panic(fmt.Sprintf("manifest: %T is not a kind that picket keeps", obj))
	}
	return k
}

// lookupKind finds the kind of a document. known is false for documents that are skipped: inert kinds, and those of other APIs. An
// error means that picket has the kind, but not in this version.
func lookupKind(apiVersion, name string) (k kind, known bool, err error) {
	k, ok := kindNamed(name)
	if !ok || k.inert || (isThirdPartyAPI(apiVersion) && apiVersion != k.gv.String()) {
		return kind{}, false, nil
	}
	if apiVersion == k.gv.String() {
		return k, true, nil
	}
	hint := ""
	if name == KindDaemonSet {
		hint = " (which requires spec.selector)"
	}
	return kind{}, false, fmt.Errorf("%q is not served: use apiVersion: %s for a %s%s", apiVersion, k.gv, name, hint)
}

// NotServed returns what to write instead of a kind that is not served in an apiVersion, if that is a typing error or an old version.
// It returns "" for kinds that need Kubernetes, see Skipped.
func NotServed(apiVersion, kind string) string {
	if _, _, err := lookupKind(apiVersion, kind); err != nil {
		return "apiVersion: " + err.Error()
	}
	if meant := suggestKind(apiVersion, kind); meant != "" {
		return "kind: " + notServed(kind, meant)
	}
	return ""
}

func notServed(kind, meant string) string {
	return fmt.Sprintf("%q is not served: did you mean %s?", kind, meant)
}

// isThirdPartyAPI reports whether an apiVersion belongs to another project's API, which may use any name for its kinds. The groups of such
// APIs contain a dot; of the kinds that picket acts on, only the groups of RuntimeClass, RBAC and the address ranges do.
func isThirdPartyAPI(apiVersion string) bool {
	group, _, found := strings.Cut(apiVersion, "/")
	return found && strings.Contains(group, ".")
}

// suggestKind returns the kind of which name is probably a typo, or "". Skipping such a document would silently omit its pods.
func suggestKind(apiVersion, name string) string {
	if isThirdPartyAPI(apiVersion) {
		return ""
	}
	candidates := []string{"List"}
	for _, k := range kinds {
		if !k.inert {
			candidates = append(candidates, k.name)
		}
	}
	meant, _ := typo.Nearest(name, candidates, 1)
	return meant
}

// new returns an empty object of the kind, with apiVersion and kind filled in.
func (k kind) new() Object {
	obj := k.empty.DeepCopyObject().(Object)
	obj.GetObjectKind().SetGroupVersionKind(k.gv.WithKind(k.name))
	return obj
}

// RefOf returns the Ref of an object.
func RefOf(obj Object) Ref {
	ref := Ref{Namespace: obj.GetNamespace(), Name: obj.GetName()}
	switch obj.(type) { // these are not stored, but warnings refer to them
	case *corev1.Pod:
		ref.Kind = "Pod"
	case *corev1.Event:
		ref.Kind = "Event"
	case *coordinationv1.Lease:
		ref.Kind = "Lease"
	default:
		ref.Kind = kindOf(obj).name
	}
	return ref
}
