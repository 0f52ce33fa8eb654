package image

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"

	"github.com/picketd/picket/runtime/internal/containerd"
)

const (
	// labelPull is the label of a pull's lease with the image's digest. labelFailed marks the lease of a pull that has failed.
	labelPull   = "picket.io/pull"
	labelFailed = "picket.io/pull-failed"
	// labelExpire is containerd's label for the time after which a lease protects nothing.
	labelExpire = "containerd.io/gc.expire"

	// leaseLifetime bounds the lease of an operation whose agent was killed.
	leaseLifetime = 24 * time.Hour
	// failedPullRetention is how long the layers of a failed pull are kept for the next attempt.
	failedPullRetention = time.Hour
	// retriedWithin is the time within which a failed pull is retried if a pod still needs the image: twice the longest back-off.
	retriedWithin = 10 * time.Minute
	// cleanupTimeout bounds the deletion of a lease. A lease that is not deleted expires.
	cleanupTimeout = 20 * time.Second
)

// withLease returns a context with a lease: containerd's garbage collector keeps what is created with this context. The returned function
// deletes the lease. If its argument is an error because the disk is full, it also waits until the leased content is removed.
func (im *Importer) withLease(ctx context.Context) (context.Context, func(error), error) {
	lease, err := im.client.LeasesService().Create(ctx, leases.WithRandomID(), leases.WithExpiration(leaseLifetime))
	if err != nil {
		return ctx, nil, fmt.Errorf("cannot get a lease: %w", err)
	}
	return leases.WithLease(ctx, lease.ID), func(result error) { deleteLease(ctx, im.client, lease, result) }, nil
}

func deleteLease(ctx context.Context, client *containerd.Client, lease leases.Lease, result error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	var options []leases.DeleteOpt
	if result != nil && isNoSpace(result) {
		options = append(options, leases.SynchronousDelete)
	}
	if err := client.LeasesService().Delete(ctx, lease, options...); err != nil && !errdefs.IsNotFound(err) {
		client.Config.Log.Debug("cannot delete a containerd lease; it remains until it expires", "lease", lease.ID, "error", err)
	}
}

// pullLeases keep the layers, partial downloads and snapshots of a pull from one attempt to the next. All state is in containerd, so it
// survives a restart of the agent. An image has one lease. Because the expiry of a lease cannot be changed, each step replaces the lease.
type pullLeases struct{ client *containerd.Client }

// withLease returns a context with a lease that holds what earlier attempts have fetched. The caller passes the pull's result to the returned
// function, and runs one attempt per image at a time.
func (p pullLeases) withLease(ctx context.Context, image digest.Digest) (context.Context, func(error), error) {
	lease, err := p.replaceLeases(ctx, image, leases.WithExpiration(leaseLifetime))
	if err != nil {
		return ctx, nil, fmt.Errorf("cannot get a lease: %w", err)
	}
	return leases.WithLease(ctx, lease.ID), func(result error) {
		if result == nil || isNoSpace(result) || errors.Is(result, errForeign) {
			deleteLease(ctx, p.client, lease, result)
			return
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		if _, err := p.replaceLeases(ctx, image, leases.WithExpiration(failedPullRetention), leases.WithLabel(labelFailed, "true")); err != nil {
			p.client.Config.Log.Debug("cannot replace a containerd lease; it remains until it expires", "lease", lease.ID, "error", err)
		}
	}, nil
}

// replaceLeases creates a lease for an image, and moves the resources of the image's other leases to it.
func (p pullLeases) replaceLeases(ctx context.Context, image digest.Digest, options ...leases.Opt) (leases.Lease, error) {
	service := p.client.LeasesService()
	earlier, err := service.List(ctx, pullLeaseFilter(image))
	if err != nil {
		return leases.Lease{}, err
	}
	lease, err := service.Create(ctx, append(options, leases.WithRandomID(), leases.WithLabel(labelPull, image.String()))...)
	if err != nil {
		return leases.Lease{}, err
	}
	for _, old := range earlier {
		resources, err := service.ListResources(ctx, old)
		if err != nil && !errdefs.IsNotFound(err) {
			return leases.Lease{}, err
		}
		for _, resource := range resources {
			if err := service.AddResource(ctx, lease, resource); err != nil {
				return leases.Lease{}, err
			}
		}
		deleteLease(ctx, p.client, old, nil)
	}
	return lease, nil
}

func pullLeaseFilter(image digest.Digest) string {
	return fmt.Sprintf("labels.%q==%q", labelPull, image)
}

// isUnfinished reports whether only the lease of a running or failed pull holds an image's content, which then is not "present".
func (p pullLeases) isUnfinished(ctx context.Context, image digest.Digest) (bool, error) {
	pulls, err := p.client.LeasesService().List(ctx, pullLeaseFilter(image))
	if err != nil {
		return false, fmt.Errorf("cannot list the leases of pulls: %w", p.client.MapError(err))
	}
	if len(pulls) == 0 {
		return false, nil
	}
	records, err := p.client.ImageService().List(ctx, fmt.Sprintf("target.digest==%q", image))
	if err != nil {
		return false, fmt.Errorf("cannot list images: %w", p.client.MapError(err))
	}
	return len(records) == 0, nil
}

// deleteStale deletes expired leases, and waits until their content is removed: containerd's garbage collector does not run on an idle host.
// If the disk is short of space, it also deletes the leases of failed pulls that are no longer retried, and of all failed pulls if another
// pull was refused for lack of space.
func (p pullLeases) deleteStale(ctx context.Context, short, pullRefused bool, now time.Time) error {
	service := p.client.LeasesService()
	all, err := service.List(ctx, fmt.Sprintf("labels.%q", labelPull))
	if err != nil {
		return fmt.Errorf("cannot list the leases of pulls: %w", p.client.MapError(err))
	}
	failedBefore := now.Add(-retriedWithin)
	if pullRefused {
		failedBefore = now
	}
	for _, lease := range all {
		end, _ := time.Parse(time.RFC3339, lease.Labels[labelExpire]) // a lease without a valid expiry counts as expired
		abandoned := short && lease.Labels[labelFailed] != "" && lease.CreatedAt.Before(failedBefore)
		if !abandoned && end.After(now) {
			continue
		}
		if err := service.Delete(ctx, lease, leases.SynchronousDelete); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("cannot remove the layers of a failed pull: %w", p.client.MapError(err))
		}
	}
	return nil
}
