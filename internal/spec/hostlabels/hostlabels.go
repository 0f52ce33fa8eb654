// Package hostlabels has the labels that a host sets itself, and parses the taints of its configuration. The agent and picket plan use it.
package hostlabels

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// Ephemeral is "true" on the Node of an ephemeral host. It comes from the host's certificate.
const Ephemeral = "picket.io/ephemeral"

// RestrictedPrefix is the prefix of the labels that Kubernetes does not let a kubelet set on its own Node.
const RestrictedPrefix = corev1.LabelNamespaceNodeRestriction + "/"

// Old names of labels that a kubelet still sets and manifests still select.
const (
	oldOS   = "beta.kubernetes.io/os"
	oldArch = "beta.kubernetes.io/arch"
)

// StandardKeys are the labels that every host sets itself.
var StandardKeys = []string{corev1.LabelHostname, corev1.LabelOSStable, corev1.LabelArchStable, oldOS, oldArch}

// Standard returns the labels of StandardKeys. os is "" until the host has reported its system.
func Standard(name, os, arch string) map[string]string {
	labels := map[string]string{corev1.LabelHostname: name}
	if os != "" {
		labels[corev1.LabelOSStable], labels[corev1.LabelArchStable] = os, arch
		labels[oldOS], labels[oldArch] = os, arch
	}
	return labels
}

// ParseTaint reads "key=value:Effect" or "key:Effect".
func ParseTaint(s string) (corev1.Taint, error) {
	spec, effect, ok := strings.Cut(s, ":")
	key, value, _ := strings.Cut(spec, "=")
	t := corev1.Taint{Key: key, Value: value, Effect: corev1.TaintEffect(effect)}
	switch {
	case !ok || key == "":
		return t, fmt.Errorf("taint %q is not key=value:Effect", s)
	case t.Effect != corev1.TaintEffectNoSchedule && t.Effect != corev1.TaintEffectNoExecute && t.Effect != corev1.TaintEffectPreferNoSchedule:
		return t, fmt.Errorf("taint %q: effect must be NoSchedule, PreferNoSchedule or NoExecute", s)
	}
	return t, nil
}

// ParseTaints reads a list of taints.
func ParseTaints(list []string) ([]corev1.Taint, error) {
	taints := make([]corev1.Taint, 0, len(list))
	for _, s := range list {
		t, err := ParseTaint(s)
		if err != nil {
			return nil, err
		}
		taints = append(taints, t)
	}
	return taints, nil
}
