package rbac

import (
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const read = "get list watch"

// rule builds a rule from space-separated verbs and resources.
func rule(verbs, group, resources string) rbacv1.PolicyRule {
	return rbacv1.PolicyRule{Verbs: strings.Fields(verbs), APIGroups: []string{group}, Resources: strings.Fields(resources)}
}

// discoveryPaths also match the paths of resources that are not served, so that clients get 404 for these.
var discoveryPaths = []string{"/", "/api", "/api/*", "/apis", "/apis/*", "/openapi/*", "/healthz", "/livez", "/readyz", "/version", "/version/"}

// everybody holds the rules that need no binding.
var everybody = []rbacv1.PolicyRule{
	{Verbs: []string{"get"}, NonResourceURLs: discoveryPaths},
	rule("create", "authentication.k8s.io", "selfsubjectreviews"),
	rule("create", "authorization.k8s.io", "selfsubjectaccessreviews selfsubjectrulesreviews"),
}

var aggregateToView = map[string]string{"rbac.authorization.k8s.io/aggregate-to-view": "true"}

// builtIn holds the ClusterRoles that published manifests bind without defining them. They are not API objects.
var builtIn = []*rbacv1.ClusterRole{
	{
		ObjectMeta: metav1.ObjectMeta{Name: "cluster-admin"},
		Rules:      []rbacv1.PolicyRule{rule("*", "*", "*"), {Verbs: []string{"*"}, NonResourceURLs: []string{"*"}}},
	},
	{
		ObjectMeta:      metav1.ObjectMeta{Name: "view"},
		AggregationRule: &rbacv1.AggregationRule{ClusterRoleSelectors: []metav1.LabelSelector{{MatchLabels: aggregateToView}}},
	},
	{
		ObjectMeta: metav1.ObjectMeta{Name: "system:aggregate-to-view", Labels: aggregateToView},
		Rules: []rbacv1.PolicyRule{
			rule(read, "", "configmaps endpoints events namespaces namespaces/status pods pods/log pods/status serviceaccounts services"),
			rule(read, "apps", "controllerrevisions daemonsets daemonsets/status deployments replicasets statefulsets"),
			rule(read, "batch", "cronjobs jobs jobs/status"),
			rule(read, "discovery.k8s.io", "endpointslices"),
			rule(read, "events.k8s.io", "events"),
			rule(read, "networking.k8s.io", "networkpolicies"),
			rule(read, "policy", "poddisruptionbudgets"),
		},
	},
	{
		ObjectMeta: metav1.ObjectMeta{Name: "system:auth-delegator"},
		Rules:      []rbacv1.PolicyRule{rule("create", "authentication.k8s.io", "tokenreviews"), rule("create", "authorization.k8s.io", "subjectaccessreviews")},
	},
	{
		ObjectMeta: metav1.ObjectMeta{Name: "system:node-problem-detector"},
		Rules: []rbacv1.PolicyRule{
			rule("get", "", "nodes"), rule("patch", "", "nodes/status"),
			rule("create patch update", "", "events"), rule("create patch update", "events.k8s.io", "events"),
		},
	},
	{
		ObjectMeta: metav1.ObjectMeta{Name: "system:node-proxier"},
		Rules: []rbacv1.PolicyRule{
			rule(read, "", "nodes"), rule("list watch", "", "endpoints services"),
			rule("list watch", "discovery.k8s.io", "endpointslices"), rule("list watch", "networking.k8s.io", "servicecidrs"),
			rule("create patch update", "", "events"), rule("create patch update", "events.k8s.io", "events"),
		},
	},
}
