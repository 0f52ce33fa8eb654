package manifest

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	"sigs.k8s.io/yaml"
)

func inert(t *testing.T, apiVersion, kind, rest string) Object {
	t.Helper()
	body, err := yaml.YAMLToJSON([]byte("{apiVersion: " + apiVersion + ", kind: " + kind + ", metadata: {name: a, namespace: default}, " + rest + "}"))
	if err != nil {
		t.Fatal(err)
	}
	obj, err := DecodeBody(body)
	if err != nil {
		t.Fatal(err)
	}
	if !kindOf(obj).namespaced {
		obj.SetNamespace("")
	}
	return obj
}

const (
	rbacV1     = "rbac.authorization.k8s.io/v1"
	networking = "networking.k8s.io/v1"
	scheduling = "scheduling.k8s.io/v1"
)

func TestDefaultsOfInertKinds(t *testing.T) {
	for _, c := range []struct{ apiVersion, kind, given, want string }{
		{
			"v1", "Service", "spec: {ports: [{port: 80}]}",
			"spec: {type: ClusterIP, internalTrafficPolicy: Cluster, sessionAffinity: None, ports: [{port: 80, protocol: TCP, targetPort: 80}]}",
		},
		{
			"v1", "Service", "spec: {clusterIP: 10.0.0.9, type: NodePort, sessionAffinity: ClientIP}",
			"spec: {type: NodePort, clusterIP: 10.0.0.9, internalTrafficPolicy: Cluster, externalTrafficPolicy: Cluster, sessionAffinity: ClientIP, sessionAffinityConfig: {clientIP: {timeoutSeconds: 10800}}}",
		},
		{"v1", "Service", "spec: {type: ExternalName, externalName: b.c, clusterIP: None}", "spec: {type: ExternalName, externalName: b.c, sessionAffinity: None}"},
		{
			rbacV1, "RoleBinding", "roleRef: {kind: Role, name: r}, subjects: [{kind: User, name: u}, {kind: ServiceAccount, name: s}]",
			"roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: r}, subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: u}, {kind: ServiceAccount, name: s}]",
		},
		{
			networking, "NetworkPolicy", "spec: {egress: [{ports: [{port: 80}]}]}",
			"spec: {podSelector: {}, policyTypes: [Ingress, Egress], egress: [{ports: [{port: 80, protocol: TCP}]}]}",
		},
		{scheduling, "PriorityClass", "value: 1", "value: 1, preemptionPolicy: PreemptLowerPriority"},
	} {
		got, want := defaulted(inert(t, c.apiVersion, c.kind, c.given)), inert(t, c.apiVersion, c.kind, c.want)
		is, err := Encode(got)
		if err != nil {
			t.Fatal(err)
		}
		if be, _ := Encode(want); canonical(t, is) != canonical(t, be) {
			t.Errorf("%s {%s}\ngot  %s\nwant %s", c.kind, c.given, is, be)
		}
		if twice := defaulted(got); !apiequality.Semantic.DeepEqual(got, twice) {
			t.Errorf("%s {%s} changes when it is defaulted again", c.kind, c.given)
		}
	}
}

// Helm 3 waits until a load balancer has an entry, and Argo CD until a budget has a condition that is true.
func TestInertKindsLookReady(t *testing.T) {
	s := defaulted(inert(t, "v1", "Service", "spec: {type: LoadBalancer}")).(*corev1.Service)
	if len(s.Status.LoadBalancer.Ingress) == 0 {
		t.Error("it has no entry")
	}
	s.Spec.Type = corev1.ServiceTypeClusterIP
	if Default(s); len(s.Status.LoadBalancer.Ingress) > 0 {
		t.Error("it keeps the entry as another type")
	}
	budget := defaulted(inert(t, "policy/v1", "PodDisruptionBudget", "spec: {minAvailable: 1}")).(*policyv1.PodDisruptionBudget)
	if !meta.IsStatusConditionTrue(budget.Status.Conditions, policyv1.DisruptionAllowedCondition) {
		t.Errorf("a budget has the conditions %v", budget.Status.Conditions)
	}
}

var invalidInert = []struct {
	apiVersion, kind, text string
	want                   []string
}{
	{"v1", "Service", "spec: {type: X, sessionAffinity: Z, selector: {a: \" \"}}", []string{
		`spec.selector: Invalid value`, `spec.type: Unsupported value: "X"`, `spec.sessionAffinity: Unsupported value: "Z"`,
	}},
	{"v1", "Service", "spec: {ports: [{port: 80, name: a}, {port: 80, targetPort: a_b}, {port: 0, name: a, protocol: X}]}", []string{
		"spec.ports[1].name: Required value", "spec.ports[1]: Duplicate value", "spec.ports[1].targetPort: Invalid value",
		"spec.ports[2].name: Duplicate value", "spec.ports[2].port: Invalid value", "spec.ports[2].protocol: Unsupported value", "spec.ports[2].targetPort: Invalid value",
	}},
	{"v1", "Service", "spec: {type: ExternalName}", []string{"spec.externalName: Invalid value"}},
	{"policy/v1", "PodDisruptionBudget", "spec: {minAvailable: 1, maxUnavailable: x}", []string{"spec: Invalid value", "spec.maxUnavailable: Invalid value"}},
	{networking, "NetworkPolicy", "spec: {podSelector: {}, policyTypes: [X], ingress: [{from: [{}, {ipBlock: {cidr: x}}, {ipBlock: {cidr: x}, podSelector: {}}]}]}", []string{
		"spec.policyTypes[0]: Unsupported value", "spec.ingress[0].from[0]: Required value", "spec.ingress[0].from[1].ipBlock.cidr: Invalid value", "spec.ingress[0].from[2]: Forbidden",
	}},
	{scheduling, "PriorityClass", "value: 1000000001, preemptionPolicy: X", []string{"value: Forbidden", "preemptionPolicy: Unsupported value"}},
	{rbacV1, "Role", "rules: [{}, {verbs: [get], nonResourceURLs: [/x]}]", []string{
		"rules[0].verbs: Required value", "rules[0].apiGroups: Required value", "rules[0].resources: Required value", "rules[1].nonResourceURLs: Invalid value",
	}},
	{rbacV1, "ClusterRoleBinding", "roleRef: {kind: Role}, subjects: [{kind: ServiceAccount, name: s}, {kind: X}]", []string{
		`roleRef.kind: Unsupported value: "Role"`, "roleRef.name: Required value", "subjects[0].namespace: Required value", "subjects[1].kind: Unsupported value", "subjects[1].name: Required value",
	}},
}

// Earlier releases stored such objects: they can still be labelled.
func TestInvalidInertKinds(t *testing.T) {
	for _, c := range invalidInert {
		obj := inert(t, c.apiVersion, c.kind, c.text)
		if got := refusals(obj, nil); !slices.EqualFunc(got, c.want, strings.HasPrefix) {
			t.Errorf("%s {%s}\ngot  %s\nwant %s", c.kind, c.text, strings.Join(got, "\n     "), strings.Join(c.want, "\n     "))
		}
		old := defaulted(obj)
		obj.SetLabels(map[string]string{"a": "b"})
		if got := refusals(obj, old); len(got) > 0 {
			t.Errorf("%s {%s} cannot be labelled: %s", c.kind, c.text, got)
		}
	}
}

// Kubernetes refuses these Services, but a release has accepted them.
func TestToleratedServices(t *testing.T) {
	for text, want := range map[string][]string{
		"clusterIP: 10.0.0.300, internalTrafficPolicy: X, externalIPs: [127.0.0.1], ports: [{port: 80, nodePort: 30080}]": {
			"spec.internalTrafficPolicy", "spec.externalIPs[0]", "spec.ports[0].nodePort", "spec.clusterIP",
		},
		"clusterIP: 10.0.0.1, clusterIPs: [10.0.0.1, 10.0.0.2], ipFamilies: [IPv4, IPv4], ipFamilyPolicy: SingleStack": {
			"spec.clusterIPs[1]", "spec.ipFamilies[1]", "spec.ipFamilyPolicy",
		},
		"clusterIP: 10.0.0.1, ipFamilies: [IPv6], sessionAffinity: ClientIP, sessionAffinityConfig: {clientIP: {timeoutSeconds: 0}}": {
			"spec.sessionAffinityConfig.clientIP.timeoutSeconds", "spec.clusterIP",
		},
	} {
		obj := inert(t, "v1", "Service", "spec: {selector: {a: b}, "+text+"}")
		var got []string
		for _, w := range serviceWarnings(defaulted(obj).(*corev1.Service)) {
			got = append(got, w.Field)
		}
		if refused := refusals(obj, nil); len(refused) > 0 || !slices.Equal(got, want) {
			t.Errorf("{%s}\nrefusals %s\nwarnings %s\nwant     %s", text, refused, got, want)
		}
	}
}

func TestToleratedNames(t *testing.T) {
	for _, text := range []string{
		"{apiVersion: v1, kind: Service, metadata: {name: a.b}, spec: {selector: {a: b}, ports: [{port: 80}]}}",
		"{apiVersion: v1, kind: ConfigMap, metadata: {name: kube-root-ca.crt}, data: {ca.crt: own}}",
	} {
		obj := mustDecode(t, "---\n"+text).Objects[0]
		warnings := Warnings(defaulted(obj))
		if refused := refusals(obj, nil); len(refused) > 0 || len(warnings) != 1 || warnings[0].Field != "metadata.name" {
			t.Errorf("%s\nrefusals %s\nwarnings %v", text, refused, warnings)
		}
	}
}

func TestImmutableFieldsOfInertKinds(t *testing.T) {
	for _, c := range []struct{ apiVersion, kind, old, new, want string }{
		{scheduling, "PriorityClass", "value: 1", "value: 2", "value: Invalid value"},
		{rbacV1, "RoleBinding", "roleRef: {kind: Role, name: r}", "roleRef: {kind: Role, name: s}", "roleRef: Invalid value"},
		{rbacV1, "ClusterRoleBinding", "roleRef: {kind: ClusterRole, name: r}", "roleRef: {kind: ClusterRole, name: s}", "roleRef: Invalid value"},
	} {
		got := refusals(inert(t, c.apiVersion, c.kind, c.new), defaulted(inert(t, c.apiVersion, c.kind, c.old)))
		if len(got) != 1 || !strings.HasPrefix(got[0], c.want) {
			t.Errorf("%s {%s} -> {%s}\ngot  %s\nwant %s", c.kind, c.old, c.new, got, c.want)
		}
	}
}

func TestNamespaceOfAClusterRoleIsDropped(t *testing.T) {
	role := mustDecode(t, "---\n{apiVersion: "+rbacV1+", kind: ClusterRole, metadata: {name: a, namespace: b}}").Objects[0]
	created, _, err := Apply(nil, role)
	if err != nil {
		t.Fatal(err)
	}
	if again, changed, err := Apply(created, role); changed || err != nil || again.GetNamespace() != "" {
		t.Errorf("applied again: %v, changed: %t, error: %v", again, changed, err)
	}
}

func TestServiceCIDRIsValidated(t *testing.T) {
	old := inert(t, networking, KindServiceCIDR, "spec: {cidrs: [10.96.0.0/16]}")
	for cidrs, want := range map[string]string{
		`10.96.0.0/16, "fd00:96::/108"`: "",
		"":                              "spec.cidrs: Required value",
		"10.96.0.1/16":                  "spec.cidrs[0]: Invalid value",
		"127.0.0.0/8":                   "not loopback",
		"10.96.0.0/16, 10.97.0.0/16":    "one subnet for each IP family",
		"10.97.0.0/16":                  "immutable",
	} {
		got := strings.Join(refusals(inert(t, networking, KindServiceCIDR, "spec: {cidrs: ["+cidrs+"]}"), old), "\n")
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", cidrs, got, want)
		}
	}
}

// Earlier releases set clusterIP to None as a default, and hashes of all releases must agree.
func TestHashOfAServiceWithoutAnAddress(t *testing.T) {
	if Hash(inert(t, "v1", KindService, "spec: {}")) != Hash(inert(t, "v1", KindService, "spec: {clusterIP: None}")) {
		t.Error("it differs from that of a headless Service")
	}
}

func TestWarningAboutAServiceWithoutSelector(t *testing.T) {
	got := Warnings(inert(t, "v1", KindService, "spec: {ports: [{port: 80}]}"))
	if len(got) != 1 || got[0].Field != "spec.selector" {
		t.Errorf("got %v, want a warning about spec.selector", got)
	}
}

func TestWarningsAboutExternalServices(t *testing.T) {
	for spec, want := range map[string]string{
		"type: ClusterIP, ports: [{port: 80}]":                 "",
		"type: NodePort, ports: [{port: 80, nodePort: 30080}]": "",
		"type: NodePort, ports: [{port: 80}]":                  "spec.ports[0].nodePort",
		"type: LoadBalancer, ports: [{port: 80}]":              "spec.type",
	} {
		got := ""
		for _, w := range Warnings(inert(t, "v1", KindService, "spec: {selector: {app: web}, "+spec+"}")) {
			got += w.Field
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", spec, got, want)
		}
	}
}
