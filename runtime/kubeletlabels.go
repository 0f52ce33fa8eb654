package runtime

import (
	"context"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/errdefs"

	"github.com/picketd/picket/internal/protocol/wellknown"
)

// kubeletLabels maps the labels by which security agents and monitors find the pod of a container to picket's labels with the same value.
// picket never reads the kubelet's labels.
var kubeletLabels = map[string]string{
	"io.kubernetes.pod.name":       wellknown.LabelPodName,
	"io.kubernetes.pod.namespace":  wellknown.LabelPodNamespace,
	"io.kubernetes.pod.uid":        wellknown.LabelPodUID,
	"io.kubernetes.container.name": wellknown.LabelContainer,
}

// The values of the label by which monitors tell a pod's containers from its helper, the reaper.
const (
	kindContainer = "container"
	kindSandbox   = "sandbox"
)

// setKind labels a container as containerd's CRI plugin does, except in that plugin's own namespace, where it would try to load it.
func (b *specBuilder) setKind(labels map[string]string, kind string) {
	if b.cfg.Namespace != "k8s.io" {
		labels["io.cri-containerd.kind"] = kind
	}
}

// kubeletAnnotations returns the annotations by which tracers and OCI hooks name a container. The CRI plugin's container-type and sandbox-id
// are left out: gVisor and Kata would look for a sandbox container.
func kubeletAnnotations(c ContainerConfig) map[string]string {
	return map[string]string{
		"io.kubernetes.cri.sandbox-name": c.Pod.Name, "io.kubernetes.cri.sandbox-namespace": c.Pod.Namespace,
		"io.kubernetes.cri.sandbox-uid": c.Pod.UID, "io.kubernetes.cri.container-name": c.Name, "io.kubernetes.cri.image-name": c.Image,
	}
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
