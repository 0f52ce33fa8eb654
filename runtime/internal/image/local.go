package image

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/picketd/picket/runtime/internal/containerd"
)

// Local reads, names and unpacks the images that containerd has.
type Local struct {
	client *containerd.Client
	log    *slog.Logger
	cache  sync.Map // *Unpacked by reference, so that the start of a container needs no call to containerd for it
}

// findUsable looks for a local image that can be run, and unpacks it if necessary. For a cached image it calls containerd twice.
func (l *Local) findUsable(ctx context.Context, name imageName) (presentImage, error) {
	record, err := l.imageRecord(ctx, name)
	if errors.Is(err, containerd.ErrNotFound) {
		return presentImage{}, nil
	}
	if err != nil {
		return presentImage{}, fmt.Errorf("cannot look up image %s: %w", name.record, err)
	}
	if _, cached := l.cache.Load(name.record); record.CreatedAt.IsZero() && !cached { // only its content was found
		if unfinished, err := (pullLeases{l.client}).isUnfinished(ctx, name.digest); unfinished || err != nil {
			return presentImage{}, err
		}
	}
	found := presentImage{digest: record.Target.Digest, imported: record.Labels[labelArchive] != ""}
	unpacked, err := l.isUnpacked(ctx, name.pinnedRef(record.Target.Digest), record.Target)
	if err == nil && !unpacked {
		err = l.unpack(ctx, record)
	}
	switch {
	case errors.Is(err, containerd.ErrUnavailable) || ctx.Err() != nil:
		return presentImage{}, fmt.Errorf("cannot inspect image %s: %w", name.record, err)
	case err != nil:
		l.log.Info("image is incomplete and must be pulled", "image", name.record, "error", err)
		return presentImage{broken: err}, nil
	}
	l.preloadConfig(ctx, name.pinnedRef(found.digest))
	return found, nil
}

// imageRecord returns the image that a name refers to. A name with a digest needs no record if containerd has the content.
func (l *Local) imageRecord(ctx context.Context, name imageName) (images.Image, error) {
	record, err := l.client.ImageService().Get(ctx, name.record)
	if err = l.client.MapError(err); err == nil || name.digest == "" || !errors.Is(err, containerd.ErrNotFound) {
		return record, err
	}
	target, err := l.manifestDescriptor(ctx, name.digest)
	return images.Image{Name: name.record, Target: target}, err
}

// manifestDescriptor describes a manifest or index that is in containerd's store.
func (l *Local) manifestDescriptor(ctx context.Context, d digest.Digest) (ocispec.Descriptor, error) {
	store := l.client.ContentStore()
	info, err := store.Info(ctx, d)
	if err != nil {
		return ocispec.Descriptor{}, l.client.MapError(err)
	}
	if info.Size > containerd.ManifestLimit {
		return ocispec.Descriptor{}, fmt.Errorf("%s is too large for a manifest: %w", d, containerd.ErrNotFound)
	}
	desc := ocispec.Descriptor{Digest: d, Size: info.Size}
	data, err := content.ReadBlob(ctx, store, desc)
	if err != nil {
		return ocispec.Descriptor{}, l.client.MapError(err)
	}
	var document struct {
		MediaType string            `json:"mediaType"` // optional in OCI manifests
		Manifests []json.RawMessage `json:"manifests"`
	}
	if err := json.Unmarshal(data, &document); err != nil {
		return ocispec.Descriptor{}, fmt.Errorf("%s is not a manifest: %w", d, containerd.ErrNotFound)
	}
	desc.MediaType = document.MediaType
	switch {
	case desc.MediaType != "":
	case document.Manifests != nil:
		desc.MediaType = ocispec.MediaTypeImageIndex
	default:
		desc.MediaType = ocispec.MediaTypeImageManifest
	}
	return desc, nil
}

// isUnpacked reports whether the image's snapshot exists. ref is the image's cache key.
func (l *Local) isUnpacked(ctx context.Context, ref string, target ocispec.Descriptor) (bool, error) {
	chainID := ""
	if known, ok := l.cache.Load(ref); ok {
		chainID = known.(*Unpacked).ChainID
	} else {
		config, err := l.imageConfig(ctx, target)
		if err != nil {
			return false, err
		}
		chainID = identity.ChainID(config.RootFS.DiffIDs).String()
	}
	if chainID == "" {
		return true, nil // it has no layers
	}
	snapshots, err := l.client.Snapshots(ctx)
	if err != nil {
		return false, err
	}
	_, err = snapshots.Stat(ctx, chainID)
	if err = l.client.MapError(err); errors.Is(err, containerd.ErrNotFound) {
		l.Forget(ref)
		return false, nil
	}
	return err == nil, err
}

// imageConfig reads the configuration for this host's platform, without its history, which may be long and is not needed.
func (l *Local) imageConfig(ctx context.Context, target ocispec.Descriptor) (dockerspec.DockerOCIImage, error) {
	store := l.client.ContentStore()
	desc, err := images.Config(ctx, store, target, platforms.Default())
	if err != nil {
		return dockerspec.DockerOCIImage{}, l.client.MapError(err)
	}
	data, err := content.ReadBlob(ctx, store, desc)
	if err != nil {
		return dockerspec.DockerOCIImage{}, l.client.MapError(err)
	}
	var config dockerspec.DockerOCIImage
	if err := json.Unmarshal(data, &struct {
		Config *dockerspec.DockerOCIImageConfig `json:"config"`
		RootFS *ocispec.RootFS                  `json:"rootfs"`
	}{&config.Config, &config.RootFS}); err != nil {
		return dockerspec.DockerOCIImage{}, fmt.Errorf("cannot read the image's configuration: %w", err)
	}
	return config, nil
}

// unpack creates the image's snapshots from its layers, which must be present.
func (l *Local) unpack(ctx context.Context, record images.Image) error {
	snapshotter, err := l.client.Snapshotter(ctx)
	if err != nil {
		return err
	}
	ctx = l.client.Context(ctx)
	if err := client.NewImageWithPlatform(l.client.Client, record, platforms.Default()).Unpack(ctx, snapshotter); err != nil {
		return fmt.Errorf("cannot unpack with snapshotter %s: %w", snapshotter, l.client.MapError(err))
	}
	return nil
}

// putRecord creates or updates containerd's image record.
func (l *Local) putRecord(ctx context.Context, record images.Image) error {
	service := l.client.ImageService()
	err := l.preserveTagTarget(ctx, record.Name, record.Target.Digest)
	if err == nil {
		_, err = service.Update(ctx, record, "target", "labels")
	}
	if errdefs.IsNotFound(err) {
		_, err = service.Create(ctx, record)
	}
	if err != nil {
		return fmt.Errorf("cannot tag image %s: %w", record.Name, l.client.MapError(err))
	}
	l.cache.Delete(record.Name)
	return nil
}

// preserveTagTarget names the image that a tag refers to by its digest, before the tag moves to another image. The old image then stays
// until it is garbage collected: pods of other revisions may need it, and the registry may no longer have it. It returns
// errdefs.ErrNotFound if the tag does not exist.
func (l *Local) preserveTagTarget(ctx context.Context, tag string, next digest.Digest) error {
	service := l.client.ImageService()
	before, err := service.Get(ctx, tag)
	name, wrong := parseImageName(tag)
	if err != nil || wrong != nil || name.digest != "" || before.Target.Digest == next {
		return err
	}
	if _, err = service.Create(ctx, images.Image{Name: name.imageID(before.Target.Digest), Target: before.Target}); errdefs.IsAlreadyExists(err) {
		return nil
	}
	return err
}

// isForeign reports whether the locally stored manifest and configuration of an image show that it is for another platform.
func (l *Local) isForeign(ctx context.Context, d string) bool {
	target, err := l.manifestDescriptor(ctx, digest.Digest(d))
	if err != nil || !images.IsManifestType(target.MediaType) {
		return false
	}
	list, err := images.Platforms(ctx, l.client.ContentStore(), target)
	return err == nil && len(list) > 0 && !slices.ContainsFunc(list, platforms.Default().Match)
}

// addTag tags an image that was pulled by digest, as if it had been pulled by tag. Other programs and pods look it up by the tag.
func (l *Local) addTag(ctx context.Context, name imageName, d digest.Digest) {
	target, err := l.manifestDescriptor(ctx, d)
	if err == nil {
		err = l.putRecord(ctx, images.Image{Name: name.record, Target: target})
	}
	if err != nil {
		l.log.Debug("cannot tag an image; it is available only by digest", "image", name.record, "digest", d, "error", err)
	}
}
