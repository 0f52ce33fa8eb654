//go:build realhost

package runtime_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/containers"
	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/picketd/picket/internal/protocol/wellknown"
	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// Falco's containerd engine takes k8s.pod.name, k8s.ns.name and k8s.pod.uid from these labels. A container of an earlier release gets them
// without a restart.
func TestKubeletLabels(t *testing.T) {
	h := newHost(t)
	c := h.shell(h.newPod(), "main", "sleep 1000")
	c.Labels = map[string]string{wellknown.LabelPodName: "web-1", wellknown.LabelPodNamespace: "shop"}
	want := map[string]string{
		"io.kubernetes.pod.name": "web-1", "io.kubernetes.pod.namespace": "shop", "io.kubernetes.pod.uid": c.Pod.UID,
		"io.kubernetes.container.name": "main",
	}
	hasLabels := func() error {
		labels := h.status(c.ID).Labels
		for key, value := range want {
			if labels[key] != value {
				return fmt.Errorf("want %s=%s in %v", key, value, labels)
			}
		}
		return nil
	}
	h.start(c)
	if err := hasLabels(); err != nil {
		t.Fatal(err)
	}

	before := h.status(c.ID)
	for key := range want {
		delete(before.Labels, key)
	}
	if _, err := h.client().ContainerService().Update(t.Context(), containers.Container{ID: c.ID, Labels: before.Labels}, "labels"); err != nil {
		t.Fatal(err)
	}
	h.reopen()
	h.eventually("the labels are added", hasLabels)
	if s := h.status(c.ID); s.State != runtime.ContainerRunning || s.Pid != before.Pid || len(s.Labels) != len(before.Labels)+len(want) {
		t.Errorf("before: %+v\nafter: %+v", before, s)
	}
}

// Datadog takes the service and the version from the labels of the image. An image must not pose as another pod.
func TestAContainerInheritsTheLabelsOfItsImage(t *testing.T) {
	h := newHost(t)
	forged := []string{
		"picket.io/oom-killed", "picket.io/daemonset", "io.kubernetes.pod.name", "io.cri-containerd.kind", "containerd.io/gc.root",
		"containerd.io/restart.status", "io.containerd.image.config.stop-signal",
	}
	labels := map[string]string{"com.datadoghq.tags.service": "shop", "too.long": strings.Repeat("x", 5000)}
	for _, key := range forged {
		labels[key] = "forged"
	}
	c := h.shell(h.newPod(), "main", "sleep 1000")
	c.Image = "docker.io/library/labeled:1"
	h.importImage(c.Image, runtimetest.Image{Config: v1.Config{Labels: labels}})
	h.start(c)
	got := h.status(c.ID).Labels
	if got["com.datadoghq.tags.service"] != "shop" || got["io.cri-containerd.kind"] != "container" {
		t.Errorf("the container has the labels %v", got)
	}
	for _, key := range forged {
		if got[key] == "forged" {
			t.Errorf("the image has set the label %s", key)
		}
	}
}

// Monitors read the image of a container with containerd's client, which looks up the name in the container's record.
func TestMonitorsFindTheImageOfAContainer(t *testing.T) {
	h := newHost(t)
	const tag = "docker.io/library/watched:1"
	h.importImage(tag, runtimetest.Image{})
	want, err := h.EnsureImage(t.Context(), runtime.ImageRequest{Ref: tag, Policy: runtime.PullNever})
	if err != nil {
		t.Fatal(err)
	}
	c := h.shell(h.newPod(), "main", "sleep 1000")
	c.Image = want.Ref
	h.start(c)
	h.importImage(tag, runtimetest.Image{Config: v1.Config{User: "1"}}) // the tag moves

	container, err := h.client().LoadContainer(t.Context(), c.ID)
	if err != nil {
		t.Fatal(err)
	}
	got, err := container.Image(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got.Target().Digest.String() != want.Digest {
		t.Errorf("the container's image is %s, want %s", got.Target().Digest, want.Digest)
	}
}
