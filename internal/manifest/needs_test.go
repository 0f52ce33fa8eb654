package manifest

import (
	"slices"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
)

// missingPart returns the part of Kubernetes that a warning is about, or "".
func missingPart(w Warning) string {
	for _, part := range []string{"device plugin", "CSI", "PodResources", "CustomResourceDefinitions", "the CRI"} {
		if strings.HasPrefix(w.Text, "picket ") && strings.Contains(w.Text, part) {
			return part
		}
	}
	return ""
}

func TestWarnsOfMissingParts(t *testing.T) {
	const volume, container = "spec.template.spec.volumes[0].hostPath.path: ", "spec.template.spec.containers[0]."
	mounts := func(paths ...string) (text string) {
		for i, path := range paths {
			text += "      - {name: " + string(rune('a'+i)) + ", hostPath: {path: " + path + "}}\n"
		}
		return "      volumes:\n" + text
	}
	role := func(groups string) string {
		return "---\n{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: a}, rules: [" +
			"{apiGroups: [''], resources: [pods], verbs: [get]}, {apiGroups: [" + groups + "], resources: [a], verbs: [get]}]}\n"
	}
	for _, test := range []struct{ inPod, document, want string }{
		{inPod: mounts("/var/lib/kubelet/device-plugins/"), want: volume + "device plugin"},
		{inPod: mounts("/var/lib/kubelet/pod-resources/kubelet.sock"), want: volume + "PodResources"},
		{inPod: mounts("/var/lib/k0s/kubelet/plugins_registry"), want: volume + "CSI"},
		{inPod: mounts("/run/crio/crio.sock"), want: volume + "the CRI"},
		{inPod: mounts("/run/crio/crio.sock", "/run/containerd/containerd.sock")},
		{inPod: mounts("/var/lib/kubelet", "/opt/device-plugins")},
		{inPod: "        command: [sh, -c, 'crictl -r unix:///a.sock rmi --prune']\n", want: container + "command: the CRI"},
		{inPod: "        command: [/bin/crictl]\n        args: [ps]\n", want: container + "args: the CRI"},
		{inPod: "        args: [-v, --runtime-endpoint=/a.sock]\n", want: container + "args: the CRI"},
		{inPod: "        env: [{name: CONTAINER_RUNTIME_ENDPOINT, value: a}]\n", want: container + "env[0]: the CRI"},
		{inPod: "        command: [cp, /bin/crictl, /host/bin]\n"},
		{document: role("cilium.io"), want: "rules[1].apiGroups: CustomResourceDefinitions"},
		{document: role("apps, '*', networking.k8s.io, security.openshift.io")},
	} {
		var got []string
		for _, w := range mustDecode(t, strings.Replace(webYAML, "image: busybox\n", "image: busybox\n"+test.inPod, 1)+test.document).Warnings {
			if part := missingPart(w); part != "" && w.Line > 0 {
				got = append(got, w.Field+": "+part)
			}
		}
		if strings.Join(got, "\n") != test.want {
			t.Errorf("%s%s: got %q, want %q", test.inPod, test.document, got, test.want)
		}
	}
}

// The API gets a role without its file.
func TestWarnsOfCustomResourcesInARole(t *testing.T) {
	rules := []rbacv1.PolicyRule{{APIGroups: []string{"a.example", "b.example"}}, {APIGroups: []string{"a.example"}}}
	for _, role := range []Object{&rbacv1.Role{Rules: rules}, &rbacv1.ClusterRole{Rules: rules}} {
		if got := Doubts(role); len(got) != 1 || !strings.Contains(got[0].Text, "of a.example, b.example will not work") {
			t.Errorf("%T: %v", role, got)
		}
	}
}

// Exactly the published manifests that need a missing part get its warning.
func TestMissingPartsInTheCorpus(t *testing.T) {
	needs := map[string][]string{
		"device plugin": {"k8s-rdma-shared", "nvidia-device-plugin", "amdgpu-dp", "intel-gpu-plugin", "intel-qat-plugin", "intel-sgx-plugin", "nvidia.addons", "macvtap.yaml"},
		"CSI":           {"k8s-rdma-shared", "csi-nfs-node", "dra-driver", "csi-driver"},
		"PodResources":  {"dcgm-exporter", "__antrea.yaml"},
		"the CRI":       {"socket-tracer"},
		"CustomResourceDefinitions": {
			"__antrea.yaml", "aws-k8s-cni", "multus-daemonset", "kubearmor.yaml", "authentication.aws", "__calico.yaml", "cilium.io",
			"calico-etcd", // only its controller migrates policies in custom resources
		},
	}
	for _, row := range corpusIndex(t) {
		name := row["local file"]
		file, _ := Decode(name, corpusFile(t, name)) // a refused manifest has warnings too
		for part, names := range needs {
			got := slices.ContainsFunc(file.Warnings, func(w Warning) bool { return missingPart(w) == part })
			if want := slices.ContainsFunc(names, func(n string) bool { return strings.Contains(name, n) }); got != want {
				t.Errorf("%s: warning about %s: %t, want %t", name, part, got, want)
			}
		}
	}
}

func TestWarnsOfRulesWithoutEffect(t *testing.T) {
	for _, c := range []struct{ verbs, group, resource, want string }{
		{"list delete", "", "pods", "to delete pods:"},
		{"*", "apps", "daemonsets", "to create/update/patch/delete daemonsets:"},
		{"list", "", "secrets", "lists (secrets) have only"},
		{"get", "", "secrets", ""},
		{"create patch", "", "events", ""},
		{"*", "coordination.k8s.io", "leases", ""},
	} {
		got := Doubts(&rbacv1.Role{Rules: []rbacv1.PolicyRule{{Verbs: strings.Fields(c.verbs), APIGroups: []string{c.group}, Resources: []string{c.resource}}}})
		if (len(got) == 0) != (c.want == "") || len(got) > 0 && !strings.Contains(got[0].Text, c.want) {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

func TestWarnsOfCadvisorWithoutItsNamespace(t *testing.T) {
	for args, warnings := range map[string]int{"[]": 1, "[--containerd-namespace=picket]": 0} {
		text := strings.Replace(webYAML, "image: busybox\n", "image: cadvisor/cadvisor:v0.52.1\n        args: "+args+"\n", 1)
		if got := mustDecode(t, text).Warnings; len(got) != warnings {
			t.Errorf("%s: %v", args, got)
		}
	}
}
