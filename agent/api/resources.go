package api

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	batchv1 "k8s.io/api/batch/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	eventsv1 "k8s.io/api/events/v1"
	networkingv1 "k8s.io/api/networking/v1"
	nodev1 "k8s.io/api/node/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/picketd/picket/agent/api/internal/table"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest/clustercidr"
)

// Verbs as discovery, authorization and errors spell them.
const (
	verbGet              = "get"
	verbList             = "list"
	verbWatch            = "watch"
	verbCreate           = "create"
	verbUpdate           = "update"
	verbPatch            = "patch"
	verbDelete           = "delete"
	verbDeleteCollection = "deletecollection"
)

var (
	readVerbs = []string{verbGet, verbList, verbWatch}
	// allVerbs are for objects that clients create.
	allVerbs = []string{verbCreate, verbDelete, verbDeleteCollection, verbGet, verbList, verbPatch, verbUpdate, verbWatch}
	// eventVerbs omit deletion, because events expire.
	eventVerbs = []string{verbCreate, verbGet, verbList, verbPatch, verbUpdate, verbWatch}
	// usageVerbs are the verbs of the metrics API.
	usageVerbs = []string{verbGet, verbList}
)

// resource is one served resource. Discovery, routing, roles, selectors, tables and the codec all derive from the table below.
type resource struct {
	schema.GroupVersion
	Name       string // plural, as in paths
	Singular   string
	Kind       string
	Short      []string
	Categories []string
	Namespaced bool
	Verbs      []string
	// Object and List are empty values of the Go types. List is nil if the codec encodes no lists of the resource.
	Object, List runtime.Object
	// Operator holds the verbs that operators have beyond reading. operator.go checks what their updates and patches change.
	Operator     []string
	Subresources []subresource
	// Table prints the objects; nil for resources that are never listed.
	Table *table.Printer
}

// subresource is a path below an object: /api/v1/namespaces/default/pods/web-x2z4k/log.
type subresource struct {
	Name string
	// GroupVersion and Kind are those of the body, when they differ from the parent's.
	schema.GroupVersion
	Kind  string
	Verbs []string
	// Role is the lowest role that may use it.
	Role role
}

// resources lists everything that discovery shows.
var resources = []*resource{
	{
		GroupVersion: corev1.SchemeGroupVersion, Name: "configmaps", Singular: "configmap", Kind: "ConfigMap", Short: []string{"cm"},
		Object: &corev1.ConfigMap{}, List: &corev1.ConfigMapList{},
		Namespaced: true, Verbs: allVerbs, Table: &table.ConfigMaps,
	},
	{ // derived from Services and pods, like EndpointSlices
		GroupVersion: corev1.SchemeGroupVersion, Name: "endpoints", Singular: "endpoints", Kind: "Endpoints", Short: []string{"ep"},
		Object: &corev1.Endpoints{}, List: &corev1.EndpointsList{},
		Namespaced: true, Verbs: readVerbs, Table: &table.Endpoints,
	},
	{
		GroupVersion: corev1.SchemeGroupVersion, Name: "events", Singular: "event", Kind: "Event", Short: []string{"ev"},
		Object: &corev1.Event{}, List: &corev1.EventList{},
		Namespaced: true, Verbs: eventVerbs, Operator: eventVerbs, Table: &table.Events,
	},
	{
		GroupVersion: corev1.SchemeGroupVersion, Name: "namespaces", Singular: "namespace", Kind: "Namespace", Short: []string{"ns"},
		Object: &corev1.Namespace{}, List: &corev1.NamespaceList{},
		Verbs:        []string{verbCreate, verbDelete, verbGet, verbList, verbPatch, verbUpdate, verbWatch},
		Subresources: []subresource{{Name: "status", Kind: "Namespace", Verbs: []string{verbGet}, Role: viewer}},
		Table:        &table.Namespaces,
	},
	{
		GroupVersion: corev1.SchemeGroupVersion, Name: "nodes", Singular: "node", Kind: "Node", Short: []string{"no"},
		Object: &corev1.Node{}, List: &corev1.NodeList{},
		Verbs:        []string{verbDelete, verbGet, verbList, verbPatch, verbUpdate, verbWatch},
		Operator:     []string{verbPatch, verbUpdate},
		Subresources: []subresource{{Name: "status", Kind: "Node", Verbs: []string{verbGet}, Role: viewer}},
		Table:        &table.Nodes,
	},
	{
		GroupVersion: corev1.SchemeGroupVersion, Name: "pods", Singular: "pod", Kind: "Pod", Short: []string{"po"}, Categories: []string{"all"},
		Object: &corev1.Pod{}, List: &corev1.PodList{},
		Namespaced: true, Verbs: allVerbs,
		Operator: []string{verbDelete, verbDeleteCollection, verbPatch, verbUpdate},
		Subresources: []subresource{
			{Name: "attach", Kind: "PodAttachOptions", Verbs: []string{verbCreate, verbGet}, Role: admin},
			{Name: "ephemeralcontainers", Kind: "Pod", Verbs: []string{verbGet, verbPatch, verbUpdate}, Role: admin},
			{Name: "eviction", GroupVersion: policyv1.SchemeGroupVersion, Kind: "Eviction", Verbs: []string{verbCreate}, Role: operator},
			{Name: "exec", Kind: "PodExecOptions", Verbs: []string{verbCreate, verbGet}, Role: admin},
			{Name: "log", Kind: "Pod", Verbs: []string{verbGet}, Role: viewer},
			{Name: "portforward", Kind: "PodPortForwardOptions", Verbs: []string{verbCreate, verbGet}, Role: admin},
			{Name: "status", Kind: "Pod", Verbs: []string{verbGet}, Role: viewer},
		},
		Table: &table.Pods,
	},
	{
		GroupVersion: corev1.SchemeGroupVersion, Name: "secrets", Singular: "secret", Kind: "Secret",
		Object: &corev1.Secret{}, List: &corev1.SecretList{},
		Namespaced: true, Verbs: allVerbs, Table: &table.Secrets,
	},
	{ // resources with a Plain table are stored because published manifests contain them; only RBAC has an effect, on the tokens of pods
		GroupVersion: corev1.SchemeGroupVersion, Name: "serviceaccounts", Singular: "serviceaccount", Kind: "ServiceAccount", Short: []string{"sa"},
		Object: &corev1.ServiceAccount{}, List: &corev1.ServiceAccountList{},
		Namespaced: true, Verbs: allVerbs, Table: &table.Plain,
	},
	{
		GroupVersion: corev1.SchemeGroupVersion, Name: "services", Singular: "service", Kind: "Service", Short: []string{"svc"},
		Object: &corev1.Service{}, List: &corev1.ServiceList{},
		Namespaced: true, Verbs: allVerbs, Table: &table.Services,
	},
	{
		GroupVersion: appsv1.SchemeGroupVersion, Name: "controllerrevisions", Singular: "controllerrevision", Kind: "ControllerRevision",
		Object: &appsv1.ControllerRevision{}, List: &appsv1.ControllerRevisionList{},
		Namespaced: true, Verbs: readVerbs, Table: &table.ControllerRevisions,
	},
	{
		GroupVersion: appsv1.SchemeGroupVersion, Name: "daemonsets", Singular: "daemonset", Kind: "DaemonSet", Short: []string{"ds"}, Categories: []string{"all"},
		Object: &appsv1.DaemonSet{}, List: &appsv1.DaemonSetList{},
		Namespaced: true, Verbs: allVerbs, Operator: []string{verbPatch, verbUpdate},
		Subresources: []subresource{{Name: "status", Kind: "DaemonSet", Verbs: []string{verbGet}, Role: viewer}},
		Table:        &table.DaemonSets,
	},
	{
		GroupVersion: authenticationv1.SchemeGroupVersion, Name: "selfsubjectreviews", Singular: "selfsubjectreview", Kind: "SelfSubjectReview",
		Object: &authenticationv1.SelfSubjectReview{},
		Verbs:  []string{verbCreate},
	},
	{
		GroupVersion: authenticationv1.SchemeGroupVersion, Name: "tokenreviews", Singular: "tokenreview", Kind: "TokenReview",
		Object: &authenticationv1.TokenReview{},
		Verbs:  []string{verbCreate},
	},
	{
		GroupVersion: authorizationv1.SchemeGroupVersion, Name: "selfsubjectaccessreviews", Singular: "selfsubjectaccessreview", Kind: "SelfSubjectAccessReview",
		Object: &authorizationv1.SelfSubjectAccessReview{},
		Verbs:  []string{verbCreate},
	},
	{
		GroupVersion: authorizationv1.SchemeGroupVersion, Name: "selfsubjectrulesreviews", Singular: "selfsubjectrulesreview", Kind: "SelfSubjectRulesReview",
		Object: &authorizationv1.SelfSubjectRulesReview{},
		Verbs:  []string{verbCreate},
	},
	{
		GroupVersion: authorizationv1.SchemeGroupVersion, Name: "subjectaccessreviews", Singular: "subjectaccessreview", Kind: "SubjectAccessReview",
		Object: &authorizationv1.SubjectAccessReview{},
		Verbs:  []string{verbCreate},
	},
	{
		GroupVersion: batchv1.SchemeGroupVersion, Name: "jobs", Singular: "job", Kind: "Job", Categories: []string{"all"},
		Object: &batchv1.Job{}, List: &batchv1.JobList{},
		Namespaced: true, Verbs: allVerbs,
		Subresources: []subresource{{Name: "status", Kind: "Job", Verbs: []string{verbGet}, Role: viewer}},
		Table:        &table.Jobs,
	},
	{ // for leader election among clients (keeper.go)
		GroupVersion: coordinationv1.SchemeGroupVersion, Name: "leases", Singular: "lease", Kind: "Lease",
		Object: &coordinationv1.Lease{}, List: &coordinationv1.LeaseList{},
		Namespaced: true, Verbs: allVerbs, Operator: allVerbs, Table: &table.Leases,
	},
	{
		GroupVersion: discoveryv1.SchemeGroupVersion, Name: "endpointslices", Singular: "endpointslice", Kind: "EndpointSlice",
		Object: &discoveryv1.EndpointSlice{}, List: &discoveryv1.EndpointSliceList{},
		Namespaced: true, Verbs: readVerbs, Table: &table.EndpointSlices,
	},
	{ // the events of the core group (events.go)
		GroupVersion: eventsv1.SchemeGroupVersion, Name: "events", Singular: "event", Kind: "Event", Short: []string{"ev"},
		Object: &eventsv1.Event{}, List: &eventsv1.EventList{},
		Namespaced: true, Verbs: eventVerbs, Operator: eventVerbs, Table: &table.Events,
	},
	{
		GroupVersion: networkingv1.SchemeGroupVersion, Name: "networkpolicies", Singular: "networkpolicy", Kind: "NetworkPolicy", Short: []string{"netpol"},
		Object: &networkingv1.NetworkPolicy{}, List: &networkingv1.NetworkPolicyList{},
		Namespaced: true, Verbs: allVerbs, Table: &table.Plain,
	},
	{
		GroupVersion: networkingv1.SchemeGroupVersion, Name: "servicecidrs", Singular: "servicecidr", Kind: "ServiceCIDR",
		Object: &networkingv1.ServiceCIDR{}, List: &networkingv1.ServiceCIDRList{},
		Verbs: allVerbs, Table: &table.ServiceCIDRs,
	},
	{
		GroupVersion: clustercidr.GroupVersion, Name: "clustercidrs", Singular: "clustercidr", Kind: clustercidr.Kind, Short: []string{"cc"},
		Object: &clustercidr.ClusterCIDR{}, List: &clustercidr.List{},
		Verbs: allVerbs, Table: &table.ClusterCIDRs,
	},
	{
		GroupVersion: nodev1.SchemeGroupVersion, Name: "runtimeclasses", Singular: "runtimeclass", Kind: "RuntimeClass",
		Object: &nodev1.RuntimeClass{}, List: &nodev1.RuntimeClassList{},
		Verbs: allVerbs, Table: &table.RuntimeClasses,
	},
	{
		GroupVersion: policyv1.SchemeGroupVersion, Name: "poddisruptionbudgets", Singular: "poddisruptionbudget", Kind: "PodDisruptionBudget", Short: []string{"pdb"},
		Object: &policyv1.PodDisruptionBudget{}, List: &policyv1.PodDisruptionBudgetList{},
		Namespaced: true, Verbs: allVerbs, Table: &table.Plain,
	},
	{
		GroupVersion: rbacv1.SchemeGroupVersion, Name: "clusterrolebindings", Singular: "clusterrolebinding", Kind: "ClusterRoleBinding",
		Object: &rbacv1.ClusterRoleBinding{}, List: &rbacv1.ClusterRoleBindingList{},
		Verbs: allVerbs, Table: &table.Plain,
	},
	{
		GroupVersion: rbacv1.SchemeGroupVersion, Name: "clusterroles", Singular: "clusterrole", Kind: "ClusterRole",
		Object: &rbacv1.ClusterRole{}, List: &rbacv1.ClusterRoleList{},
		Verbs: allVerbs, Table: &table.Plain,
	},
	{
		GroupVersion: rbacv1.SchemeGroupVersion, Name: "rolebindings", Singular: "rolebinding", Kind: "RoleBinding",
		Object: &rbacv1.RoleBinding{}, List: &rbacv1.RoleBindingList{},
		Namespaced: true, Verbs: allVerbs, Table: &table.Plain,
	},
	{
		GroupVersion: rbacv1.SchemeGroupVersion, Name: "roles", Singular: "role", Kind: "Role",
		Object: &rbacv1.Role{}, List: &rbacv1.RoleList{},
		Namespaced: true, Verbs: allVerbs, Table: &table.Plain,
	},
	{
		GroupVersion: schedulingv1.SchemeGroupVersion, Name: "priorityclasses", Singular: "priorityclass", Kind: "PriorityClass", Short: []string{"pc"},
		Object: &schedulingv1.PriorityClass{}, List: &schedulingv1.PriorityClassList{},
		Verbs: allVerbs, Table: &table.Plain,
	},
	{ // measured on request (usage.go); after the core group, so that "nodes" means Nodes
		GroupVersion: metricsv1beta1.SchemeGroupVersion, Name: "nodes", Singular: "node", Kind: "NodeMetrics", Verbs: usageVerbs, Table: &table.Usage,
		Object: &metricsv1beta1.NodeMetrics{},
	},
	{
		GroupVersion: metricsv1beta1.SchemeGroupVersion, Name: "pods", Singular: "pod", Kind: "PodMetrics", Namespaced: true, Verbs: usageVerbs, Table: &table.Usage,
		Object: &metricsv1beta1.PodMetrics{},
	},
}

// routedResources lists everything that has a path.
var routedResources = slices.Concat(resources, emptyResources)

// lookupResource returns the resource of a path; nil when it is not served.
func lookupResource(gv schema.GroupVersion, name string) *resource {
	for _, r := range routedResources {
		if r.GroupVersion == gv && r.Name == name {
			return r
		}
	}
	return nil
}

func (r *resource) GroupResource() schema.GroupResource {
	return schema.GroupResource{Group: r.Group, Resource: r.Name}
}

func (r *resource) GroupVersionKind() schema.GroupVersionKind {
	return r.WithKind(r.Kind)
}

func (r *resource) GroupKind() schema.GroupKind {
	return schema.GroupKind{Group: r.Group, Kind: r.Kind}
}

// findSubresource returns the named subresource, or nil.
func (r *resource) findSubresource(name string) *subresource {
	for i := range r.Subresources {
		if r.Subresources[i].Name == name {
			return &r.Subresources[i]
		}
	}
	return nil
}

// NewCache returns an empty cache for the resources that the API serves. See cache.New for next.
func NewCache(next func() uint64) *cache.Cache {
	kinds := map[schema.GroupResource]schema.GroupVersionKind{}
	for _, r := range resources {
		kinds[r.GroupResource()] = r.GroupVersionKind()
	}
	return cache.New(next, kinds)
}
