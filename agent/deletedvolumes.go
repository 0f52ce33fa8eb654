package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/runtime"
)

// volumeWatch evicts pods whose volumes were deleted on the host, as happens when dataDir is emptied. Their DaemonSets then create
// new pods, with new volumes and another run of the init containers.
type volumeWatch struct {
	agent *Agent
	// checked has the directories that each pod had when its volumes were last found intact.
	checked map[types.UID]pod.Directories
}

// check reads the mounts of the pods that are new to it, or whose directories have changed. What fails is repeated by the next call.
func (w *volumeWatch) check(ctx context.Context) {
	l := w.agent.loop
	containers := sync.OnceValues(func() ([]runtime.ContainerStatus, error) { return w.agent.runtime.Containers(ctx) })
	checked := map[types.UID]pod.Directories{}
	for _, p := range ownPods(l) {
		if p.DeletionTimestamp != nil || p.Status.Reason == pods.ReasonEvicted || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed {
			continue
		}
		before, known := w.checked[p.UID]
		now := l.pods.Config.Directories(p)
		if known && maps.Equal(before, now) {
			checked[p.UID] = now
			continue
		}
		deleted, err := volumeMissing(p, before, now), error(nil)
		if !deleted {
			deleted, err = mountsDeletedVolume(p, containers)
		}
		if deleted {
			message := fmt.Sprintf("The pod's volumes in %s were deleted on the host. ", l.pods.Config.Dir)
			err = l.do(ctx, func() error { return l.evictPod(p.UID, message, true) })
		}
		switch {
		case err == nil && !deleted:
			checked[p.UID] = now
		case known:
			checked[p.UID] = before
		}
		if err != nil {
			w.agent.log.Debug("cannot check a pod's volumes", "pod", p.Namespace+"/"+p.Name, "error", err)
		}
	}
	w.checked = checked
}

// volumeMissing reports whether the directory of a volume has disappeared. This also covers containers that do not run at the moment.
func volumeMissing(p *corev1.Pod, before, now pod.Directories) bool {
	for path := range before {
		if _, there := now[path]; !there && filepath.Base(path) != string(p.UID) {
			return true
		}
	}
	return false
}

// mountsDeletedVolume reports whether a running container of the pod has a deleted volume.
func mountsDeletedVolume(p *corev1.Pod, containers func() ([]runtime.ContainerStatus, error)) (bool, error) {
	list, err := containers()
	if err != nil {
		return false, err
	}
	for _, c := range list {
		switch {
		case c.PodUID != string(p.UID):
		case c.State == runtime.ContainerSilent:
			return false, fmt.Errorf("the shim of container %s does not answer", c.Name)
		case c.State == runtime.ContainerRunning:
			if deleted, err := pod.HasDeletedVolume(p, c.Name, c.Pid); deleted || err != nil && !errors.Is(err, fs.ErrNotExist) {
				return deleted, err
			}
		}
	}
	return false, nil
}
