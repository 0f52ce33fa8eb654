package agenttest

import (
	"fmt"
	"maps"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// VariedWeb is the DaemonSet web with overrides. Its pods copy the label rack and the annotation uplink.
func VariedWeb(image, annotations string, list ...string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web, annotations: {%s}}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata:
      labels: {app: web}
      annotations: {picket.io/from-node: "rack, uplink", picket.io/overrides: %q}
    spec:
      hostNetwork: true
      containers:
      - name: web
        image: %q
        env:
        - {name: RACK, valueFrom: {fieldRef: {fieldPath: "metadata.labels['rack']"}}}
        - {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
        - {name: UPLINK, valueFrom: {fieldRef: {fieldPath: "metadata.annotations['uplink']"}}}
        - {name: PLACE, value: $(ZONE)/$(RACK)}
`, annotations, "["+strings.Join(list, ",\n")+"]", image)
}

// OverrideOf returns an override of the container web, for VariedWeb.
func OverrideOf(selector, containerFields string) string {
	return fmt.Sprintf("{nodes: %q, spec: {containers: [{name: web, %s}]}}", selector, containerFields)
}

func (h *Host) LabelNode(set map[string]string) {
	h.T.Helper()
	if err := h.ChangeNode(func(n *corev1.Node) { maps.Copy(n.Labels, set) }); err != nil {
		h.T.Fatal(err)
	}
}
