package runtime

import (
	"context"
	"io"
	"time"

	"github.com/picketd/picket/runtime/internal/image"
)

// PullPolicy is Kubernetes' imagePullPolicy.
type PullPolicy string

const (
	PullAlways       PullPolicy = image.PullAlways
	PullIfNotPresent PullPolicy = "IfNotPresent"
	PullNever        PullPolicy = image.PullNever
)

// ImageRequest asks for an image.
type ImageRequest struct {
	Ref    string // as in the manifest, normalised by EnsureImage ("busybox" = docker.io/library/busybox:latest)
	Policy PullPolicy
	// Digest is what the tag in Ref means for this request ("sha256:..."), whatever the registry says now; "" leaves that to the policy.
	// ResolveImage returns it unless a registry answers that it does not have that image any more.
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

// EnsureImage makes the image present and unpacked, following the pull policy. With policy Always, an image that is present is used when
// the registry cannot be reached (Image.Warning is set then), and an image that was imported from ImagesDir is used without asking the
// registry. Equal requests share one pull. A pull may take any time, but fails when the registry stops answering.
//
// It returns ErrInvalidImageName, ErrImageNeverPull, ErrUnavailable, or an error with the registry's answer in plain text.
//
// With a Digest, an image with that digest is made present, and the tag is given to it if it was pulled. Only an archive in ImagesDir may say
// something else. It returns ErrImageGone if a registry answers and does not have the digest.
func (r *Runtime) EnsureImage(ctx context.Context, request ImageRequest) (Image, error) {
	if request.RegistryOnly {
		ctx = image.OnlyRegistry(ctx)
	}
	logins := request.imageCredentials()
	if request.Digest != "" {
		i, err := r.images.EnsurePinned(ctx, request.Ref, request.Digest, string(request.Policy), logins)
		return Image(i), err
	}
	i, err := r.images.Ensure(ctx, request.Ref, string(request.Policy), logins)
	return Image(i), err
}

// ResolveImage returns the digest that a reference means here, following the pull policy like EnsureImage, but an archive in ImagesDir only
// counts with policy Never. It pulls nothing, and with policy Never it asks no registry. It returns the same errors. With a Digest, Warning says
// why no registry delivers that; it is empty if only the login was refused.
func (r *Runtime) ResolveImage(ctx context.Context, request ImageRequest) (ResolvedImage, error) {
	i, err := r.images.Resolve(ctx, request.Ref, request.Digest, string(request.Policy), request.imageCredentials())
	return ResolvedImage(i), err
}

func (r ImageRequest) imageCredentials() (list []image.Credential) {
	for _, c := range r.Credentials {
		list = append(list, image.Credential(c))
	}
	return list
}

// ImportImages imports the archives (docker save, OCI layout; *.tar, *.tar.gz, *.tgz, *.tar.zst) in ImagesDir that are new or have
// changed. If nothing has changed, it only reads the directory and calls containerd once. If an archive cannot be imported, every call
// returns an error that names it; the other archives are imported all the same.
func (r *Runtime) ImportImages(ctx context.Context) error { return r.images.Import(ctx) }

// ImportedImage is an image that came from an archive.
type ImportedImage image.Imported

// ImportImage imports an archive of the kinds that ImportImages takes; size is its length in bytes, 0 if that is not known. Images of the same
// names are replaced, unless they come from archives in ImagesDir.
func (r *Runtime) ImportImage(ctx context.Context, archive io.Reader, size int64) (list []ImportedImage, err error) {
	imported, err := r.images.ImportFrom(ctx, archive, size)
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
func (r *Runtime) CollectImages(ctx context.Context, pinned []string) (ImageCollection, error) {
	c, err := r.images.Collect(ctx, r.cfg.ImageGC, pinned, time.Now())
	return ImageCollection(c), err
}

// ImageRoomWanted returns a channel that signals that a pull was refused because it would fill the disk. CollectImages then removes
// unused images to make room for it. The caller of EnsureImage has to try the pull again.
func (r *Runtime) ImageRoomWanted() <-chan struct{} { return r.images.SpaceRequested() }

// ImageUsage returns the number of images and the size of their content as it came from the registry, in bytes. It does not call
// containerd: the figures are those of the last pull or ImportImages.
func (r *Runtime) ImageUsage() (count int, bytes int64) { return r.images.Usage() }

// PresentImages returns the images on this host, by digest with their names. It leaves out those from before: a container has a later image of
// their repository. It also leaves out those for another platform.
func (r *Runtime) PresentImages(ctx context.Context) (map[string]string, error) {
	return r.images.Present(ctx)
}

// ImageStore returns the directory in which containerd keeps the file systems of images and containers: the kubelet's imagefs.
func (r *Runtime) ImageStore(ctx context.Context) (string, error) { return r.client.ImageDir(ctx) }

// MountImage mounts the file system of an image that EnsureImage returned at dir, read-only. If something is mounted there, it stays.
// The caller unmounts dir. containerd keeps the image until TearDownPod. ErrNotFound: the image is gone.
func (r *Runtime) MountImage(ctx context.Context, podUID, ref, dir string) error {
	return r.images.Mount(ctx, podUID, ref, dir)
}

// CheckHosts returns an error for each directory of HostsDir that cannot be read. Pulls ignore such a directory and go to the registry
// itself, not to the mirror.
func (c Config) CheckHosts() (errs []error) { return image.CheckHosts(c.HostsDir) }

// Proxy returns a text that names the proxy through which images are pulled, "" for none.
func (c Config) Proxy() string { return image.Proxy(c.Address) }

// ImageSources returns a text for each source of registry mirrors and logins that is in use, and the problems of their files, except for
// those that CheckHosts returns. It runs no credential helper or provider.
func (c Config) ImageSources() (inUse []string, problems []error) {
	return c.imageSources().Describe(c.Address)
}

func (c Config) imageSources() image.Sources {
	return image.Sources{
		HostsDir: c.HostsDir, DockerConfig: c.DockerConfig, DataDir: c.DataDir,
		ProviderConfig: c.CredentialProviderConfig, ProviderBinDir: c.CredentialProviderBinDir,
	}
}
