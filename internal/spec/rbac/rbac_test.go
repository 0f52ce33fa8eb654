package rbac

import (
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestPolicy(t *testing.T) {
	type rules = []rbacv1.PolicyRule
	selects := func(label string) *rbacv1.AggregationRule {
		return &rbacv1.AggregationRule{ClusterRoleSelectors: []metav1.LabelSelector{{MatchLabels: map[string]string{label: "true"}}}}
	}
	meta := func(namespace, name, label string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Namespace: namespace, Name: name, Labels: map[string]string{label: "true"}}
	}
	account := func(namespace, name string) []rbacv1.Subject {
		return []rbacv1.Subject{{Kind: "ServiceAccount", Namespace: namespace, Name: name}}
	}
	cluster := func(name string) rbacv1.RoleRef { return rbacv1.RoleRef{Kind: "ClusterRole", Name: name} }
	named := rule("get list", "", "configmaps")
	named.ResourceNames = []string{"settings"}
	p := Policy{
		Roles: []*rbacv1.Role{
			{ObjectMeta: meta("other", "named", "x"), Rules: rules{rule("*", "*", "*")}},
			{ObjectMeta: meta("lab", "named", "x"), Rules: rules{named}},
		},
		ClusterRoles: []*rbacv1.ClusterRole{
			{ObjectMeta: meta("", "outer", "to-inner"), AggregationRule: selects("to-outer"), Rules: rules{rule("get", "", "secrets")}},
			{ObjectMeta: meta("", "inner", "to-outer"), AggregationRule: selects("to-inner")},
			{ObjectMeta: meta("", "leaf", "to-inner"), Rules: rules{rule("get", "*", "*/status"), {Verbs: []string{"get"}, NonResourceURLs: []string{"/metrics/*"}}}},
			{ObjectMeta: meta("", "extra", "rbac.authorization.k8s.io/aggregate-to-view"), Rules: rules{rule("get", "example.com", "widgets")}},
			{ObjectMeta: meta("", "system:node-proxier", "x"), Rules: rules{rule("get", "", "services")}},
		},
		RoleBindings: []*rbacv1.RoleBinding{
			{ObjectMeta: meta("lab", "a", "x"), Subjects: account("", "named"), RoleRef: rbacv1.RoleRef{Kind: "Role", Name: "named"}},
			{ObjectMeta: meta("other", "b", "x"), Subjects: account("", "named"), RoleRef: cluster("cluster-admin")},
			{ObjectMeta: meta("lab", "c", "x"), Subjects: account("lab", "viewer"), RoleRef: cluster("view")},
			{ObjectMeta: meta("lab", "d", "x"), Subjects: account("lab", "local"), RoleRef: cluster("cluster-admin")},
		},
		ClusterRoleBindings: []*rbacv1.ClusterRoleBinding{
			{Subjects: []rbacv1.Subject{{Kind: "User", Name: "system:serviceaccount:lab:sum"}}, RoleRef: cluster("outer")},
			{Subjects: []rbacv1.Subject{{Kind: "Group", Name: "system:serviceaccounts:lab"}}, RoleRef: cluster("system:node-proxier")},
			{Subjects: []rbacv1.Subject{{Kind: "Group", Name: "system:serviceaccounts:other"}}, RoleRef: cluster("cluster-admin")},
			{ObjectMeta: meta("", "dangling", "x"), Subjects: account("lab", "lost"), RoleRef: cluster("absent")},
		},
	}
	for _, tt := range []struct {
		account string
		request Request
		want    bool
	}{
		{"any", Request{Verb: "get", Path: "/apis/apps/v1"}, true},
		{"any", Request{Verb: "get", Path: "/metrics"}, false},
		{"any", Request{Verb: "get", Resource: "services", Namespace: "x"}, true},
		{"any", Request{Verb: "get", Resource: "nodes"}, false},
		{"named", Request{Verb: "get", Resource: "configmaps", Namespace: "lab", Name: "settings"}, true},
		{"named", Request{Verb: "get", Resource: "configmaps", Namespace: "lab", Name: "more"}, false},
		{"named", Request{Verb: "list", Resource: "configmaps", Namespace: "lab"}, false},
		{"named", Request{Verb: "get", Resource: "configmaps", Namespace: "other", Name: "settings"}, false},
		{"viewer", Request{Verb: "watch", Resource: "pods", Namespace: "lab"}, true},
		{"viewer", Request{Verb: "watch", Resource: "pods"}, false},
		{"viewer", Request{Verb: "get", Resource: "pods/exec", Namespace: "lab"}, false},
		{"viewer", Request{Verb: "get", Resource: "secrets", Namespace: "lab"}, false},
		{"viewer", Request{Verb: "get", Group: "example.com", Resource: "widgets", Namespace: "lab"}, true},
		{"viewer", Request{Verb: "get", Resource: "widgets", Namespace: "lab"}, false},
		{"local", Request{Verb: "get", Path: "/metrics"}, false},
		{"sum", Request{Verb: "get", Resource: "nodes/status"}, true},
		{"sum", Request{Verb: "get", Resource: "nodes"}, false},
		{"sum", Request{Verb: "get", Resource: "secrets"}, false},
		{"sum", Request{Verb: "get", Path: "/metrics/cadvisor"}, true},
		{"sum", Request{Verb: "post", Path: "/metrics/cadvisor"}, false},
	} {
		if granted, _ := p.Rules(ServiceAccount("lab", tt.account), tt.request.Namespace); Allows(granted, tt.request) != tt.want {
			t.Errorf("%s, %+v: want %v", tt.account, tt.request, tt.want)
		}
	}
	if _, problems := p.Rules(ServiceAccount("lab", "lost"), ""); len(problems) != 1 || !strings.Contains(problems[0], `"dangling" refers to ClusterRole "absent"`) {
		t.Errorf("the problems are %q", problems)
	}
}
