// Package image pulls, imports and unpacks images, and removes unused images. It asks containerd which images are in use.
package image

import (
	"context"
	"errors"
	"fmt"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/picketd/picket/runtime/internal/containerd"
)

// ErrNeverPull means that the image is absent and the pull policy is Never.
var ErrNeverPull = errors.New("image is not present and the pull policy is Never")

// Kubernetes' pull policies. Any other value means IfNotPresent.
const (
	PullAlways = "Always"
	PullNever  = "Never"
)

// Image is an image that is present and unpacked.
type Image struct {
	Ref    string // normalised, with the digest, so that it always names the same image
	Digest string // manifest or index digest, "sha256:..."
	// ID is what Kubernetes shows as imageID: "name@digest".
	ID string
	// Warning is set when the registry could not be reached and the image that was already present is used.
	Warning string
	// PullError is the cause of Warning. It is not stored in pod records.
	PullError string `json:"-"`
	Pulled    bool
	// Imported is set for an image from an archive in this host's imagesDir. It is not stored in pod records.
	Imported bool `json:"-"`
}

// Store applies the pull policy to the images in containerd. The store and its components are safe for concurrent use.
type Store struct {
	Local    *Local
	Importer *Importer
	GC       *Collector
	Stats    *Stats
	Volumes  *Volumes

	client *containerd.Client
	puller *puller
	pulls  sharedPulls
}

// NewStore returns the images of a containerd, which come from registries, from imagesDir and from peers, which may be nil.
func NewStore(client *containerd.Client, imagesDir string, sources Sources, peers Peers) *Store {
	log := client.Config.Log
	local, stats := &Local{client: client, log: log}, &Stats{client: client, log: log}
	disks := &diskGuard{client: client, signal: make(chan struct{}, 1)}
	return &Store{
		client: client, Local: local, Stats: stats, Volumes: &Volumes{client: client, local: local},
		GC: &Collector{client: client, local: local, stats: stats, disks: disks},
		Importer: &Importer{
			client: client, log: log, local: local, stats: stats, disks: disks,
			imagesDir: imagesDir, lock: semaphore.NewWeighted(1), failed: map[string]failedArchive{},
		},
		puller: &puller{
			client: client, log: log, local: local, stats: stats, disks: disks, peers: peers, slots: semaphore.NewWeighted(maxParallelPulls),
			hostDirs: hostDirs{dir: sources.HostsDir, address: client.Config.Address}, logins: hostLogins{sources: sources, address: client.Config.Address},
		},
	}
}

// Traffic returns how many bytes of images came from other hosts and from registries.
func (s *Store) Traffic() (peers, registries int64) {
	return s.puller.traffic.peers.Load(), s.puller.traffic.registries.Load()
}

// Ensure makes the image present and unpacked, following the pull policy. Equal calls share one pull. Its error is ErrInvalidName,
// ErrNeverPull, containerd.ErrUnavailable, or one with the registry's answer in plain text.
func (s *Store) Ensure(ctx context.Context, ref, policy string, logins []Credential) (Image, error) {
	if IsHost(ref) {
		return hostImage(), nil
	}
	image, err := s.ensureImage(ctx, ref, policy, logins)
	if err == nil {
		s.GC.uses.markUsed(digest.Digest(image.Digest))
	}
	return image, err
}

func (s *Store) ensureImage(ctx context.Context, ref, policy string, logins []Credential) (Image, error) {
	name, err := parseImageName(ref)
	if err != nil {
		return Image{}, err
	}
	if _, err := s.client.Snapshotter(ctx); err != nil {
		return Image{}, err
	}
	present, err := s.presentOrImported(ctx, name)
	switch {
	case err != nil:
		return Image{}, err
	case present.digest != "" && (policy != PullAlways || present.imported):
		image := name.toImage(pullResult{digest: present.digest})
		image.Imported = present.imported
		return image, nil
	case policy == PullNever:
		return Image{}, present.annotateError(fmt.Errorf("%s: %w", name.record, ErrNeverPull))
	}
	result, err := s.pulls.do(ctx, fmt.Sprint(name.record, " ", hashCredentials(logins), onlyRegistry(ctx), isOnlyOwnPlatform(ctx)), func(ctx context.Context) (pullResult, error) {
		result, err := s.puller.resolveAndPull(ctx, name, present, logins)
		if result.pulled {
			s.Local.Forget(name.record) // the name refers to another image now
			s.Stats.refresh(ctx)
		}
		return result, err
	})
	switch {
	case err == nil:
		s.Local.preloadConfig(ctx, name.pinnedRef(result.digest))
		return name.toImage(result), nil
	case present.digest != "" && (isOutage(err) || (name.digest != "" && errors.Is(err, errUnreachable))): // a digest cannot be outdated
		image := name.toImage(pullResult{digest: present.digest})
		image.PullError = err.Error()
		image.Warning = image.PullError + "; the image that is present on this host is used instead"
		return image, nil
	}
	return Image{}, present.annotateError(err)
}

// presentOrImported looks for the image in containerd. If it is not there, it imports the archives in imagesDir and looks again.
func (s *Store) presentOrImported(ctx context.Context, name imageName) (presentImage, error) {
	present, err := s.Local.findUsable(ctx, name)
	if present.digest != "" || err != nil || s.Importer.imagesDir == "" {
		return present, err
	}
	// Errors about broken archives are left out here: the agent calls Import too, and reports them.
	if err := s.Importer.Import(ctx); ctx.Err() != nil || errors.Is(err, containerd.ErrUnavailable) {
		return presentImage{}, err
	}
	return s.Local.findUsable(ctx, name)
}

// preloadConfig puts the image's configuration into the cache, for the container that is about to be created.
func (l *Local) preloadConfig(ctx context.Context, ref string) {
	if _, err := l.Unpacked(ctx, ref); err != nil {
		l.log.Debug("cannot preload an image's configuration", "image", ref, "error", err) // the next call of Unpacked returns the error
	}
}

func (n imageName) toImage(f pullResult) Image {
	return Image{Ref: n.pinnedRef(f.digest), Digest: f.digest.String(), ID: n.imageID(f.digest), Pulled: f.pulled}
}

// presentImage describes the image that this host has under a name.
type presentImage struct {
	digest   digest.Digest // of the manifest or index, "" if there is no usable image
	imported bool          // from an archive that is still in imagesDir
	broken   error         // why the local image cannot be used
}

// annotateError adds to an error why the image on this host cannot be used. It adds nothing if parts of the image are just missing.
func (p presentImage) annotateError(err error) error {
	if p.broken == nil || errors.Is(p.broken, containerd.ErrNotFound) {
		return err
	}
	return fmt.Errorf("%w; this host's copy cannot be used: %s", err, redactedText(p.broken))
}

// ErrInvalidName means that an image reference cannot be parsed.
var ErrInvalidName = errors.New("invalid image name")

// imageName is a parsed image reference, normalized as Docker does.
type imageName struct {
	// record is the name of containerd's image record: "docker.io/library/busybox:latest" or, without any tag, "...busybox@sha256:...".
	record     string
	repository string // "docker.io/library/busybox"
	registry   string // "docker.io"
	// digest is empty when the reference is a tag, which can move to another image.
	digest digest.Digest
}

// parseImageName parses a reference from a manifest or from Ensure. Its error is ErrInvalidName.
func parseImageName(ref string) (imageName, error) {
	named, err := reference.ParseDockerRef(ref)
	if err != nil {
		return imageName{}, fmt.Errorf("%w %q: %w", ErrInvalidName, ref, err)
	}
	n := imageName{record: named.String(), repository: named.Name(), registry: reference.Domain(named)}
	if d, ok := named.(reference.Digested); ok {
		n.digest = d.Digest()
		if err := n.digest.Validate(); err != nil { // its hash algorithm is not supported
			return imageName{}, fmt.Errorf("%w %q: %w", ErrInvalidName, ref, err)
		}
	}
	return n, nil
}

// pinnedRef returns a reference that stays valid after the tag has moved: "docker.io/library/busybox:latest@sha256:...".
func (n imageName) pinnedRef(d digest.Digest) string {
	if n.digest != "" {
		return n.record
	}
	return n.record + "@" + d.String()
}

// imageID returns the imageID that Kubernetes shows.
func (n imageName) imageID(d digest.Digest) string { return n.repository + "@" + d.String() }
