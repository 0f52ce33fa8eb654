package runtime

import (
	"context"

	"github.com/picketd/picket/runtime/internal/image"
)

// ImagePeers are the other hosts of the fleet, which may have images that this one needs.
type ImagePeers = image.Peers

// ImageExchange tells where to get the parts of one image.
type ImageExchange = image.Exchange

// ImageRateLimit is the time until which a registry or mirror asked, with Retry-After, to receive no requests.
type ImageRateLimit = image.RateLimit

// ImageRateLimitSharer is an ImageExchange that shares rate limits with the other hosts that pull the image.
type ImageRateLimitSharer = image.RateLimitSharer

// MaxImageRateLimit bounds the duration of an ImageRateLimit.
const MaxImageRateLimit = image.MaxRetryAfter

// ImageBlob is a part of an image, packed as it came from the registry.
type ImageBlob = image.Blob

// ImageRepository returns the repository of an image as in ImageBlob, such as "docker.io/library/busybox"; "" if the reference is invalid.
func ImageRepository(ref string) string { return image.Repository(ref) }

// OpenImageBlob opens a part of any image in containerd, also of other programs' images. Its error is ErrNotFound if there is none.
func (r *Runtime) OpenImageBlob(ctx context.Context, digest string) (*ImageBlob, error) {
	return r.images.Open(ctx, digest)
}

// ReceivedImage says how much of an image on this host came from where.
type ReceivedImage = image.Received

// ImagesReceived returns how much of the images on this host came from where, sorted by name. It leaves out those that were not pulled, and those
// that an earlier release has pulled. It does not call containerd: the figures are those of the last pull or ImportImages.
func (r *Runtime) ImagesReceived() []ReceivedImage { return r.images.Received() }

// ImageTraffic returns how many bytes of images came from other hosts and from registries.
func (r *Runtime) ImageTraffic() (peers, registries int64) { return r.images.Traffic() }
