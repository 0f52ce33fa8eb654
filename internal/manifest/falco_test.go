package manifest

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestWarnsOfFalcoWithoutContainerd(t *testing.T) {
	engine := func(text string) string {
		return "plugins: [{name: json, init_config: ''}, {name: container, init_config: {engines: {containerd: {" + text + "}}}}]"
	}
	for config, warns := range map[string]bool{
		engine("enabled: true, sockets: [/run/host-containerd/containerd.sock]"): false,
		engine("enabled: false, sockets: [/run/containerd/containerd.sock]"):     true,
		engine(""): true,
		engine("enabled: true, sockets: [/run/containerd/containerd.sock]"):    false,
		engine("sockets: [/run/host-containerd/containerd.sock, /run/c.sock]"): false,
		"plugins: [{name: k8saudit}]":                                          false,
		"{ not YAML":                                                           false,
	} {
		got := Doubts(&corev1.ConfigMap{Data: map[string]string{"falco.yaml": config}})
		if warns != (len(got) == 1 && missingPart(got[0]) == "the CRI") {
			t.Errorf("%s: %v", config, got)
		}
	}
}
