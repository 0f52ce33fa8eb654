package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/content/proxy"
	"github.com/containerd/containerd/v2/pkg/labels"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/picketd/picket/runtime/internal/containerd"
)

// Blob is a manifest, configuration or layer of an image, as the registry served it.
type Blob struct {
	io.ReaderAt
	io.Closer
	Size int64
	// Repositories lists where the blob came from, in the format of Repository.
	Repositories []string
}

// Repository returns an image's repository without the registry's port, such as "docker.io/library/busybox", or "" if ref is invalid.
func Repository(ref string) string {
	name, err := parseImageName(ref)
	if err != nil {
		return ""
	}
	return withoutPort(name.repository)
}

// withoutPort strips the registry's port, as containerd does in a blob's labels.
func withoutPort(repository string) string {
	host, path, _ := strings.Cut(repository, "/")
	u, err := url.Parse("registry://" + host)
	if err != nil {
		return repository
	}
	return u.Hostname() + "/" + path
}

// Open opens a blob from any containerd namespace. It returns containerd.ErrNotFound if there is none.
func (l *Local) Open(ctx context.Context, name string) (*Blob, error) {
	d, err := digest.Parse(name)
	if err != nil {
		return nil, fmt.Errorf("%w: %q is not a valid digest: %w", containerd.ErrNotFound, name, err)
	}
	ctx, info, err := l.locateBlob(ctx, d)
	if err != nil {
		return nil, err
	}
	// The client's own store refuses to read layers.
	reader, err := proxy.NewContentStore(l.client.Conn()).ReaderAt(ctx, ocispec.Descriptor{Digest: d, Size: info.Size})
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", d, l.client.MapError(err))
	}
	return &Blob{ReaderAt: reader, Closer: reader, Size: info.Size, Repositories: repositoriesOf(info)}, nil
}

// locateBlob returns a context for the containerd namespace that has a blob, preferring picket's own namespace.
func (l *Local) locateBlob(ctx context.Context, d digest.Digest) (context.Context, content.Info, error) {
	store := l.client.ContentStore()
	own := l.client.Context(ctx)
	info, err := store.Info(own, d)
	if err = l.client.MapError(err); err == nil || !errors.Is(err, containerd.ErrNotFound) {
		return own, info, err
	}
	all, lost := l.client.NamespaceService().List(ctx)
	if lost != nil {
		return own, info, fmt.Errorf("cannot list containerd's namespaces: %w", l.client.MapError(lost))
	}
	for _, other := range all {
		if other == l.client.Config.Namespace {
			continue
		}
		at := namespaces.WithNamespace(ctx, other)
		if info, err := store.Info(at, d); err == nil {
			return at, info, nil
		}
	}
	return own, info, err
}

// repositoriesOf returns the repositories in a blob's distribution source labels.
func repositoriesOf(info content.Info) (list []string) {
	for key, value := range info.Labels {
		if registry, ok := strings.CutPrefix(key, labels.LabelDistributionSource+"."); ok {
			for repository := range strings.SplitSeq(value, ",") {
				list = append(list, registry+"/"+repository)
			}
		}
	}
	slices.Sort(list)
	return list
}

// adoptBlob makes a blob available that containerd has for another namespace, such as Docker's or a kubelet's.
func (l *Local) adoptBlob(ctx context.Context, desc ocispec.Descriptor) (present bool, err error) {
	located, info, err := l.locateBlob(ctx, desc.Digest)
	switch namespace, _ := namespaces.Namespace(located); {
	case errors.Is(err, containerd.ErrNotFound):
		return false, nil
	case err != nil || namespace == l.client.Config.Namespace:
		return err == nil, err
	}
	w, err := content.OpenWriter(ctx, l.client.ContentStore(), content.WithRef(peerIngestRef(desc)),
		content.WithDescriptor(ocispec.Descriptor{MediaType: desc.MediaType, Digest: desc.Digest, Size: info.Size}))
	if err != nil {
		return errdefs.IsAlreadyExists(err), nil
	}
	defer w.Close()
	if status, err := w.Status(); err != nil || status.Offset != info.Size {
		return false, nil // this containerd does not share content between namespaces
	}
	err = w.Commit(ctx, info.Size, desc.Digest)
	return err == nil || errdefs.IsAlreadyExists(err), nil
}
