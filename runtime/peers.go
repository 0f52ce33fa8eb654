package runtime

import (
	"context"

	"github.com/picketd/picket/runtime/internal/image"
)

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
