package image

import (
	"context"
	"fmt"

	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"
)

// Uninstall removes all images, and then the containerd namespace. No container may use them any more.
func (gc *Collector) Uninstall(ctx context.Context) error {
	stored, err := gc.client.ImageService().List(ctx)
	if err != nil {
		return fmt.Errorf("cannot list images: %w", gc.client.MapError(err))
	}
	for _, image := range stored {
		if err := gc.client.ImageService().Delete(ctx, image.Name); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("cannot remove image %s: %w", image.Name, gc.client.MapError(err))
		}
	}
	// A pull that was interrupted leaves a lease. The removal of the last one waits until containerd has removed the content of all images.
	last, err := gc.client.LeasesService().Create(ctx, leases.WithRandomID())
	if err != nil {
		return fmt.Errorf("cannot have containerd remove the images' content: %w", gc.client.MapError(err))
	}
	all, err := gc.client.LeasesService().List(ctx)
	if err != nil {
		return fmt.Errorf("cannot list leases: %w", gc.client.MapError(err))
	}
	for _, lease := range append(all, last) {
		if err := gc.client.LeasesService().Delete(ctx, lease, leases.SynchronousDelete); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("cannot remove lease %s: %w", lease.ID, gc.client.MapError(err))
		}
	}
	if err := gc.client.NamespaceService().Delete(ctx, gc.client.Config.Namespace); err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("cannot remove containerd's namespace: %w", gc.client.MapError(err))
	}
	return nil
}
