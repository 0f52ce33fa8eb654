package runtime

import (
	"context"
	"fmt"

	"github.com/containerd/containerd/v2/core/containers"
)

// LabelContainer sets labels of an existing container, and leaves its other labels and its process as they are. An empty value removes a
// label. It returns ErrNotFound if the container does not exist.
func (r *Runtime) LabelContainer(ctx context.Context, id string, labels map[string]string) error {
	if len(labels) == 0 {
		return nil // without paths, containerd would replace the whole record
	}
	if err := setLabels(ctx, r.client.ContainerService(), containerKey(id), labels); err != nil {
		return fmt.Errorf("cannot label container %s: %w", id, r.client.MapError(err))
	}
	return nil
}

func setLabels(ctx context.Context, store containers.Store, key string, labels map[string]string) error {
	var paths []string
	for name := range labels {
		paths = append(paths, "labels."+name)
	}
	_, err := store.Update(ctx, containers.Container{ID: key, Labels: labels}, paths...)
	return err
}
