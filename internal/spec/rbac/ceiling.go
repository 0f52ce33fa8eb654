package rbac

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
)

// ceiling lists all that a pod may ever do in the API, except for the ConfigMaps and Secrets in Reach. Except for Leases, it has only what a
// plain host can answer without another host. A resource that is added to the API is refused until it is added here and in
// docs/design/trust.md.
var ceiling = append([]rbacv1.PolicyRule{
	rule(read, "", "endpoints events namespaces nodes pods serviceaccounts services"),
	rule("get", "", "namespaces/status nodes/status pods/log pods/status"),
	rule(read, "apps", "controllerrevisions daemonsets deployments replicasets statefulsets"),
	rule("get", "apps", "daemonsets/status"),
	rule(read, "batch", "cronjobs jobs"),
	rule("get", "batch", "jobs/status"),
	rule(read, "discovery.k8s.io", "endpointslices"),
	rule(read, "events.k8s.io", "events"),
	rule(read, "networking.k8s.io", "ingressclasses ingresses networkpolicies servicecidrs"),
	rule(read, "policy", "poddisruptionbudgets"),
	rule(read, "rbac.authorization.k8s.io", "clusterrolebindings clusterroles rolebindings roles"),
	rule(read, "scheduling.k8s.io", "priorityclasses"),
	rule(read, "", "limitranges persistentvolumeclaims persistentvolumes replicationcontrollers resourcequotas"),
	rule(read, "admissionregistration.k8s.io", "mutatingwebhookconfigurations validatingwebhookconfigurations"),
	rule(read, "autoscaling", "horizontalpodautoscalers"),
	rule(read, "certificates.k8s.io", "certificatesigningrequests"),
	rule(read, "storage.k8s.io", "storageclasses volumeattachments"),
	{Verbs: []string{"get"}, NonResourceURLs: []string{"/metrics"}},
	rule("patch update", "", "nodes nodes/status"),
	rule("create patch update", "", "events"),
	rule("create patch update", "events.k8s.io", "events"),
	rule(read+" create delete patch update", "coordination.k8s.io", "leases"),
	rule("create", "authentication.k8s.io", "tokenreviews"),
	rule("create", "authorization.k8s.io", "subjectaccessreviews"),
}, everybody...)

// rootCA is the ConfigMap with the certificate of the API, which is mounted with every token.
const rootCA = "kube-root-ca.crt"

// Reach holds the facts about the calling pod that the ceiling depends on.
type Reach struct {
	Node, Namespace string
	// ConfigMaps and Secrets are the names that the pod's containers and volumes refer to.
	ConfigMaps, Secrets []string
	// IsRemote reports whether a pod runs on another host than the calling pod.
	IsRemote func(namespace, name string) bool
}

// Names returns the names of the ConfigMaps or Secrets that the pod may read in its namespace; nil for other resources.
func (p Reach) Names(resource string) []string {
	switch resource {
	case "configmaps":
		return append(slices.Clone(p.ConfigMaps), rootCA)
	case "secrets":
		return p.Secrets
	}
	return nil
}

// Ceiling returns why no rule can grant a request to a pod, or "" if a rule can.
func Ceiling(r Request, p Reach) string {
	reads := slices.Contains(strings.Fields(read), r.Verb)
	switch {
	case r.Path != "":
		if !Allows(ceiling, r) || strings.HasPrefix(r.Path, "/apis/picket.io/") {
			return "the only non-resource paths that a pod may read are discovery, OpenAPI, version, health and metrics"
		}
	case reads && r.Group == "" && (r.Resource == "configmaps" || r.Resource == "secrets"):
		if r.Namespace != p.Namespace || !slices.Contains(p.Names(r.Resource), r.Name) {
			return "a pod may read only the " + r.Resource + " that its containers and volumes refer to"
		}
	case !Allows(ceiling, r) && reads:
		return "a pod may not read this resource"
	case !Allows(ceiling, r):
		return "a pod may write only events, reviews, single Leases, and the conditions and annotations of its own Node"
	case !reads && r.Resource == "leases" && r.Namespace == corev1.NamespaceNodeLease:
		return "the Leases of Nodes are read-only"
	case !reads && strings.HasPrefix(r.Resource, "nodes") && r.Name != "" && r.Name != p.Node: // only a review has no name
		return "a pod may write only the Node of its own host"
	case r.Resource == "pods/log" && p.IsRemote(r.Namespace, r.Name):
		return "a pod may read only the logs of pods on its own host"
	}
	return ""
}

// IsFiltered reports whether a request lists or watches all ConfigMaps or Secrets. It exceeds the ceiling, but may be answered with
// the objects in Reach.Names.
func IsFiltered(r Request) bool {
	return (r.Verb == "list" || r.Verb == "watch") && r.Name == "" && r.Group == "" && (r.Resource == "configmaps" || r.Resource == "secrets")
}

// RefusedWrites returns the writes of a rule in one API group that no pod gets, such as "delete pods".
func RefusedWrites(granted rbacv1.PolicyRule, group string) (list []string) {
	for _, resource := range granted.Resources {
		verbs := slices.DeleteFunc([]string{"create", "update", "patch", "delete"}, func(verb string) bool {
			return !includes(granted.Verbs, verb) || Allows(ceiling, Request{Verb: verb, Group: group, Resource: resource})
		})
		if len(verbs) > 0 {
			list = append(list, strings.Join(verbs, "/")+" "+resource)
		}
	}
	return list
}
