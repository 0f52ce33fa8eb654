package runtime

import (
	"context"
	"io"
	"time"

	"github.com/picketd/picket/runtime/internal/containerd"
	"github.com/picketd/picket/runtime/internal/image"
)

// PullPolicy is Kubernetes' imagePullPolicy.
type PullPolicy string

const (
	PullAlways       PullPolicy = image.PullAlways
	PullIfNotPresent PullPolicy = "IfNotPresent"
	PullNever        PullPolicy = image.PullNever
)

// ImageRequest specifies an image to pull or resolve.
type ImageRequest struct {
	Ref    string // as in the manifest, normalised by EnsureImage ("busybox" = docker.io/library/busybox:latest)
	Policy PullPolicy
	// Digest pins the tag in Ref ("sha256:..."), regardless of what the registry serves now. If it is empty, the pull policy decides.
	// ResolveImage returns it unless a registry responds that the image no longer exists.
	Digest string
	// Credentials by registry host, tried in order; from imagePullSecrets.
	Credentials []Credential
	// RegistryOnly: no part of the image may come from other hosts (Config.Peers).
	RegistryOnly bool
}

// ResolvedImage is the result of ResolveImage.
type ResolvedImage image.Resolved

// Credential is a login for one registry.
type Credential image.Credential

// Image is an image that is present and unpacked. CreateContainer takes its Ref.
type Image image.Image

// ImageCollection is the result of CollectImages.
type ImageCollection image.Collection

// Short reports whether too little was freed: the images that fill the disk are in use, or other files fill it.
func (c ImageCollection) Short() bool { return image.Collection(c).Short() }

// imageService is the part of Runtime's API that deals with images, like CRI's ImageService.
type imageService struct {
	client    *containerd.Client
	images    *image.Store
	gcPolicy  ImageGCPolicy
	verifiers *image.Verifiers
}

// EnsureImage makes the image present and unpacked, following the pull policy. With policy Always, a local image is used if the registry is
// unreachable (Image.Warning is then set), and an image from ImagesDir is used without contacting the registry. Equal requests share one
// pull. A pull has no deadline, but fails when the registry stops responding. The error is ErrInvalidImageName, ErrImageNeverPull,
// ErrUnavailable, or contains the registry's response in plain text.
//
// If Digest is set, that image is made present, and is tagged if it was pulled. Only an archive in ImagesDir overrides the digest. The
// error is ErrImageGone if a registry responds that it does not have the digest.
//
// With Config.ImageVerifiers, an image that the verifiers reject is an error too.
func (s *imageService) EnsureImage(ctx context.Context, request ImageRequest) (Image, error) {
	i, err := s.ensurePresent(ctx, request)
	if err == nil {
		err = s.verifiers.Verify(ctx, request.Ref, string(request.Policy), i, request.imageCredentials())
	}
	if err != nil {
		return Image{}, err
	}
	return Image(i), nil
}

func (s *imageService) ensurePresent(ctx context.Context, request ImageRequest) (image.Image, error) {
	if request.RegistryOnly {
		ctx = image.OnlyRegistry(ctx)
	}
	logins := request.imageCredentials()
	if request.Digest != "" {
		return s.images.EnsurePinned(ctx, request.Ref, request.Digest, string(request.Policy), logins)
	}
	return s.images.Ensure(ctx, request.Ref, string(request.Policy), logins)
}

// ResolveImage resolves a reference to a digest without pulling. It follows the pull policy and returns the same errors as EnsureImage, but
// an archive in ImagesDir counts only with policy Never, which contacts no registry. If Digest is set, Warning explains why no registry
// serves it; Warning is empty if only the login was rejected.
func (s *imageService) ResolveImage(ctx context.Context, request ImageRequest) (ResolvedImage, error) {
	i, err := s.images.Resolve(ctx, request.Ref, request.Digest, string(request.Policy), request.imageCredentials())
	return ResolvedImage(i), err
}

func (r ImageRequest) imageCredentials() (list []image.Credential) {
	for _, c := range r.Credentials {
		list = append(list, image.Credential(c))
	}
	return list
}

// ImportImages imports the new and changed archives (docker save, OCI layout; *.tar, *.tar.gz, *.tgz, *.tar.zst) in ImagesDir. If nothing
// has changed, it only reads the directory and calls containerd once. Every call returns an error for each archive that cannot be imported;
// the other archives are still imported.
func (s *imageService) ImportImages(ctx context.Context) error { return s.images.Importer.Import(ctx) }

// ImportedImage is an image that came from an archive.
type ImportedImage image.Imported

// ImportImage imports an archive of the kinds that ImportImages takes; size is its length in bytes, 0 if that is not known. Images of the same
// names are replaced, unless they come from archives in ImagesDir.
func (s *imageService) ImportImage(ctx context.Context, archive io.Reader, size int64) (list []ImportedImage, err error) {
	imported, err := s.images.Importer.ImportFrom(ctx, archive, size)
	for _, i := range imported {
		list = append(list, ImportedImage(i))
	}
	return list, err
}

// NormalImage returns a reference in full, "docker.io/library/busybox:latest" for "busybox"; "" if it is invalid.
func NormalImage(ref string) string { return image.Normalize(ref) }

// CollectImages removes unused images of picket when a file system on which containerd keeps images is over the high mark, until it is below
// the low one. pinned are references, as in manifests, that are kept even if no container uses them. Call it every few minutes, because
// it also records which images are in use. If containerd's files are not visible, nothing is removed.
func (s *imageService) CollectImages(ctx context.Context, pinned []string) (ImageCollection, error) {
	c, err := s.images.GC.Collect(ctx, s.gcPolicy, pinned, time.Now())
	return ImageCollection(c), err
}

// ImageInventory is the result of ListImages.
type ImageInventory = image.Inventory

// ListedImage is an image of an ImageInventory.
type ListedImage = image.Listed

// ListImages returns the images of this host, and the space for further images. pinned is as for CollectImages.
func (s *imageService) ListImages(ctx context.Context, pinned []string) (ImageInventory, error) {
	return s.images.GC.Inventory(ctx, s.gcPolicy, pinned)
}

// RemoveImage removes an image with all its names. It fails if the image has been used since listed, the time of its ImageInventory.
func (s *imageService) RemoveImage(ctx context.Context, digest string, listed time.Time) error {
	return s.images.GC.Remove(ctx, digest, listed)
}

// ImageRoomWanted returns a channel that signals that a pull was refused because it would fill the disk. CollectImages then removes unused
// images to free the space. The caller of EnsureImage must retry the pull.
func (s *imageService) ImageRoomWanted() <-chan struct{} { return s.images.GC.SpaceRequested() }

// ImageUsage returns the number of images and the size of their content as it came from the registry, in bytes. It does not call
// containerd: the figures are those of the last pull or ImportImages.
func (s *imageService) ImageUsage() (count int, bytes int64) { return s.images.Stats.Usage() }

// PresentImages returns the names of the images on this host, by digest. It omits images for another platform, and outdated images: those
// whose repository has a later image that a container uses.
func (s *imageService) PresentImages(ctx context.Context) (map[string]string, error) {
	return s.images.GC.Present(ctx)
}

// ImageStore returns the directory in which containerd keeps the file systems of images and containers: the kubelet's imagefs.
func (s *imageService) ImageStore(ctx context.Context) (string, error) { return s.client.ImageDir(ctx) }

// MountImage mounts the file system of an image that EnsureImage returned at dir, read-only, unless dir is already a mount point. The
// caller unmounts dir. containerd keeps the image until TearDownPod. It returns ErrNotFound if the image is gone.
func (s *imageService) MountImage(ctx context.Context, podUID, ref, dir string) error {
	return s.images.Volumes.Mount(ctx, podUID, ref, dir)
}

// ImageHealthCheck returns the HEALTHCHECK of an image that EnsureImage returned; zero if it has none. ErrNotFound: the image is gone.
func (s *imageService) ImageHealthCheck(ctx context.Context, ref string) (HealthCheck, error) {
	img, err := s.images.Local.Unpacked(ctx, ref)
	if err != nil {
		return HealthCheck{}, err
	}
	return img.HealthCheck, nil
}

// CheckHosts returns an error for each unreadable directory of HostsDir. Pulls ignore such a directory, and so bypass its mirrors.
func (c Config) CheckHosts() (errs []error) { return image.CheckHosts(c.HostsDir) }

// Proxy describes the proxy through which images are pulled, or returns "" if there is none.
func (c Config) Proxy() string { return image.Proxy(c.Address) }

// ImageSources describes each source of registry mirrors and logins that is in use, and returns the errors in their files, except for those
// that CheckHosts returns. It also returns the problems of ImageVerifiers. It runs no credential helper, provider or verifier.
func (c Config) ImageSources() (inUse []string, problems []error) {
	inUse, problems = c.imageSources().Describe(c.Address)
	if err := image.DescribeVerifiers(c.ImageVerifiers, c.Address); err != nil {
		problems = append(problems, err)
	}
	return inUse, problems
}

func (c Config) imageSources() image.Sources {
	return image.Sources{
		HostsDir: c.HostsDir, DockerConfig: c.DockerConfig, DataDir: c.DataDir,
		ProviderConfig: c.CredentialProviderConfig, ProviderBinDir: c.CredentialProviderBinDir,
	}
}

// LookupError is the error of ResolveImage when no registry returned a digest. Match it with errors.As.
type LookupError = image.LookupError

// ImagePeers are the other hosts of the fleet, which may have images that this one needs.
type ImagePeers = image.Peers

// ImageExchange selects the sources of the blobs of one image.
type ImageExchange = image.Exchange

// ImageRateLimit is the time until which a registry or mirror asked, with Retry-After, to receive no requests.
type ImageRateLimit = image.RateLimit

// ImageRateLimitSharer is an ImageExchange that shares rate limits with the other hosts that pull the image.
type ImageRateLimitSharer = image.RateLimitSharer

// MaxImageRateLimit bounds the duration of an ImageRateLimit.
const MaxImageRateLimit = image.MaxRetryAfter

// ImageBlob is a manifest, configuration or layer of an image, as the registry served it.
type ImageBlob = image.Blob

// ImageRepository returns the repository of an image as in ImageBlob, such as "docker.io/library/busybox"; "" if the reference is invalid.
func ImageRepository(ref string) string { return image.Repository(ref) }

// OpenImageBlob opens a blob of any image in containerd, including other programs' images. It returns ErrNotFound if there is none.
func (s *imageService) OpenImageBlob(ctx context.Context, digest string) (*ImageBlob, error) {
	return s.images.Local.Open(ctx, digest)
}

// ReceivedImage reports how many bytes of an image came from peers and from registries.
type ReceivedImage = image.Received

// ImagesReceived returns the origin of the images on this host, sorted by name. It omits images that were not pulled, or were pulled by an
// earlier release. It does not call containerd: the values date from the last pull or ImportImages.
func (s *imageService) ImagesReceived() []ReceivedImage { return s.images.Stats.Received() }

// ImageTraffic returns how many bytes of images came from other hosts and from registries.
func (s *imageService) ImageTraffic() (peers, registries int64) { return s.images.Traffic() }
