package image

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/content/proxy"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/picketd/picket/runtime/internal/containerd"
)

// importArchive imports one archive of imagesDir and returns the images' names.
func (im *Importer) importArchive(ctx context.Context, name, stamp string) (names []string, err error) {
	f, err := os.Open(filepath.Join(im.imagesDir, name))
	if err != nil {
		return nil, fmt.Errorf("cannot open archive: %w", err)
	}
	defer f.Close()
	records, err := im.importFrom(ctx, f, archiveLabels(name, stamp))
	for _, record := range records {
		names = append(names, record.Name)
	}
	return names, err
}

// importFrom imports an archive and returns its images. All images are unpacked before the first record is written, so that a broken
// archive does not replace an older image of the same name.
func (im *Importer) importFrom(ctx context.Context, archive io.Reader, labels map[string]string) (records []images.Image, err error) {
	ctx, unlease, err := im.withLease(im.client.Context(ctx))
	if err != nil {
		return nil, im.client.MapError(err)
	}
	defer func() { unlease(err) }()
	index, err := im.readArchive(ctx, archive)
	if err != nil {
		return nil, err
	}
	records, err = im.imagesInIndex(ctx, index)
	if err != nil {
		return nil, err
	}
	for _, record := range records {
		if err := im.local.unpack(ctx, record); err != nil {
			return nil, fmt.Errorf("image %s: %w", record.Name, err)
		}
		if err := im.labelSource(ctx, record); err != nil {
			im.log.Debug("cannot make an imported image available to other hosts", "image", record.Name, "error", err)
		}
	}
	for i := range records {
		records[i].Labels = labels
		if err := im.local.putRecord(ctx, records[i]); err != nil {
			return records[:i], err
		}
	}
	return records, nil
}

// labelSource labels an image's content with its repository, as a pull does, so that peers whose pods use that repository may fetch it.
func (im *Importer) labelSource(ctx context.Context, record images.Image) error {
	store := im.client.ContentStore()
	label, err := docker.AppendDistributionSourceLabel(store, record.Name)
	if err != nil {
		return err
	}
	return images.Walk(ctx, images.Handlers(label, images.FilterPlatforms(images.ChildrenHandler(store), platforms.Default())), record.Target)
}

// readArchive puts an archive's content into containerd's store; the lease keeps it there.
func (im *Importer) readArchive(ctx context.Context, packed io.Reader) (ocispec.Descriptor, error) {
	stream, err := compression.DecompressStream(packed)
	if err != nil {
		return ocispec.Descriptor{}, fmt.Errorf("cannot decompress: %w", err)
	}
	defer stream.Close()
	limited, done := limitArchive(stream)
	defer done()
	index, err := archive.ImportIndex(ctx, proxy.NewContentStore(im.client.Conn()), limited) // the client's store refuses to read large layers
	if err != nil && ctx.Err() == nil && im.client.ConnectionLost(err) == nil && !isNoSpace(err) {
		err = fmt.Errorf("the file is incomplete, or is not an image archive from docker save or ctr images export: %w", err)
	}
	return index, im.client.MapError(err)
}

// Imported is an image that came from an archive.
type Imported struct {
	Name   string // as Normalize returns it
	Digest string // of the manifest or index
}

// spaceCheckInterval is the number of archive bytes between two checks of the free disk space.
const spaceCheckInterval = 4 << 20

// spaceCheckingReader reads an archive of unknown size, and fails once the disk has no space left to unpack its images.
type spaceCheckingReader struct {
	io.Reader
	newCheck   func() *spaceCheck
	read, next int64
}

func (r *spaceCheckingReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.read += int64(n)
	if r.read < r.next {
		return n, err
	}
	r.next = r.read + spaceCheckInterval
	if full := r.newCheck().checkFits(0, r.read); full != nil { // the bytes read so far are already on the disk
		return n, full
	}
	return n, err
}

// ImportFrom imports an archive of size bytes (0 if unknown). It rejects an archive that would fill containerd's disk.
func (im *Importer) ImportFrom(ctx context.Context, archive io.Reader, size int64) (list []Imported, err error) {
	if err := im.disks.newSpaceCheck(ctx).checkFits(size, size); err != nil {
		return nil, fmt.Errorf("containerd's disk is full: %w", err)
	}
	if size == 0 {
		archive = &spaceCheckingReader{Reader: archive, newCheck: func() *spaceCheck { return im.disks.newSpaceCheck(ctx) }, next: spaceCheckInterval}
	}
	records, err := im.importFrom(ctx, archive, nil)
	for _, record := range records {
		list = append(list, Imported{record.Name, record.Target.Digest.String()})
	}
	if len(list) > 0 {
		im.stats.refresh(ctx)
	}
	switch broken := im.client.ConnectionLost(err); {
	case err == nil:
		return list, nil
	case broken != nil:
		return list, broken
	case isNoSpace(err):
		err = fmt.Errorf("containerd's disk is full: %w", err)
	}
	return list, err
}

// Normalize returns a reference in full, "docker.io/library/busybox:latest" for "busybox"; "" if it is invalid.
func Normalize(ref string) string {
	name, err := parseImageName(ref)
	if err != nil {
		return ""
	}
	return name.record
}

// imagesInIndex returns the images in an archive's index that this host can run, and labels their content against garbage collection.
func (im *Importer) imagesInIndex(ctx context.Context, index ocispec.Descriptor) ([]images.Image, error) {
	store := im.client.ContentStore()
	bind := images.SetChildrenLabels(store, images.FilterPlatforms(images.ChildrenHandler(store), platforms.Default()))
	if err := images.WalkNotEmpty(ctx, bind, index); err != nil {
		if errors.Is(err, images.ErrEmptyWalk) {
			return nil, fmt.Errorf("the archive has no image for %s", platforms.DefaultString())
		}
		return nil, im.client.MapError(err)
	}
	data, err := content.ReadBlob(ctx, store, index)
	if err != nil {
		return nil, im.client.MapError(err)
	}
	var list ocispec.Index
	if err := json.Unmarshal(data, &list); err != nil {
		return nil, fmt.Errorf("cannot read the archive's index: %w", err)
	}
	var records []images.Image
	for _, manifest := range list.Manifests {
		if manifest.Platform != nil && !platforms.Default().Match(*manifest.Platform) {
			continue
		}
		name, err := archivedName(manifest)
		if err != nil {
			return nil, err
		}
		records = append(records, images.Image{Name: name, Target: manifest})
	}
	if len(records) == 0 {
		return nil, fmt.Errorf("the archive has no image for %s", platforms.DefaultString())
	}
	return records, nil
}

// archivedName returns the normalized name of an image in an archive. OCI layouts may have only a tag, which is not a valid name.
func archivedName(manifest ocispec.Descriptor) (string, error) {
	name := manifest.Annotations[images.AnnotationImageName]
	if name == "" {
		name = manifest.Annotations[ocispec.AnnotationRefName]
		if !strings.ContainsAny(name, "/:@") {
			return "", fmt.Errorf("the archive has no full image name, only %q: save the image under its full name", name)
		}
	}
	named, err := reference.ParseDockerRef(name)
	if err != nil {
		return "", fmt.Errorf("the archive has an image with the invalid name %q: %w", name, err)
	}
	return named.String(), nil
}

// limitArchive returns a reader of a tar stream that fails at a manifest.json above the limit of manifests. containerd's importer decodes
// that file in this process, and 20 MiB of it can take a gigabyte. All other documents are read from the content store, which has its own
// limit. Call done after the last read.
func limitArchive(stream io.Reader) (limited io.Reader, done func()) {
	copied, copies := io.Pipe()
	go func() {
		for files := tar.NewReader(copied); ; {
			header, err := files.Next()
			if err != nil {
				_, _ = io.Copy(io.Discard, copied) // the importer reports a damaged archive
				return
			}
			if name := path.Clean(header.Name); (name == "manifest.json" || name == "oci-layout") && header.Size > containerd.ManifestLimit {
				copied.CloseWithError(fmt.Errorf("the archive's %s is %d bytes, but the limit is %d: save fewer images in each archive", name, header.Size, containerd.ManifestLimit))
				return
			}
		}
	}()
	return io.TeeReader(stream, copies), func() { _ = copies.Close() }
}
