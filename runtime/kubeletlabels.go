package runtime

import (
	"context"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/errdefs"
)

// kubeletLabels maps the labels by which security agents and monitors find the pod of a container to picket's labels with the same value.
// picket never reads the kubelet's labels.
var kubeletLabels = map[string]string{
	"io.kubernetes.pod.name":       "picket.io/pod-name",
	"io.kubernetes.pod.namespace":  "picket.io/pod-namespace",
	"io.kubernetes.pod.uid":        labelPodUID,
	"io.kubernetes.container.name": labelName,
}

// missingKubeletLabels returns the kubelet's labels that follow from a container's labels and are not among them.
func missingKubeletLabels(labels map[string]string) map[string]string {
	missing := map[string]string{}
	for key, source := range kubeletLabels {
		if labels[key] == "" && labels[source] != "" {
			missing[key] = labels[source]
		}
	}
	return missing
}

// addKubeletLabels labels the containers that an earlier release created. They keep running. After a failure, the next connection to
// containerd tries again.
func (m *monitor) addKubeletLabels(ctx context.Context, records []containers.Container) {
	for _, record := range records {
		missing := missingKubeletLabels(record.Labels)
		if len(missing) == 0 {
			continue
		}
		err := setLabels(ctx, m.client.ContainerService(), record.ID, missing)
		if err != nil && !errdefs.IsNotFound(err) && ctx.Err() == nil {
			m.log.Warn("cannot add the io.kubernetes labels to a container", "container", record.Labels[labelID], "error", err)
		}
	}
}
