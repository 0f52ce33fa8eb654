package image

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/opencontainers/go-digest"

	"github.com/picketd/picket/runtime/internal/containerd"
)

// These labels on an image's manifest or index record its bytes by source. They survive a restart and are deleted with the image.
const (
	labelFromHosts      = "picket.io/bytes-from-hosts"
	labelFromRegistries = "picket.io/bytes-from-registries"
)

// Received reports how many bytes of an image came from peers and from registries.
type Received struct {
	Name                      string // as users write it, without a digest
	Digest                    string
	FromHosts, FromRegistries int64 // summed over all pulls, without blobs that were already present
}

// usageAge is the age at which the count of images is renewed even if the agent changed nothing: containerd removes unused content.
const usageAge = 10 * time.Minute

// Stats caches the number, size and origin of the images.
type Stats struct {
	client *containerd.Client
	log    *slog.Logger

	mu    sync.Mutex
	count int
	bytes int64
	from  []Received
	at    time.Time // zero if the images have changed since
}

// Usage returns the number of images and their compressed size in bytes, as of the last count.
func (u *Stats) Usage() (count int, bytes int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.count, u.bytes
}

// Received returns the origin of the images as of the last count, sorted by name. It omits images without the labels.
func (u *Stats) Received() []Received {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Clone(u.from)
}

// recordReceived adds the bytes of a pull to those of earlier ones.
func (u *Stats) recordReceived(ctx context.Context, d digest.Digest, hosts, registries int64) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	store := u.client.ContentStore()
	info, err := store.Info(ctx, d)
	if err != nil {
		return // the pull has failed at the start
	}
	before, _ := receivedOf(info)
	info.Labels = map[string]string{
		labelFromHosts: strconv.FormatInt(before.FromHosts+hosts, 10), labelFromRegistries: strconv.FormatInt(before.FromRegistries+registries, 10),
	}
	if _, err := store.Update(ctx, info, "labels."+labelFromHosts, "labels."+labelFromRegistries); err != nil {
		u.log.Debug("cannot record an image's download statistics", "digest", d, "error", err)
	}
}

// receivedOf reads the labels. known is false if there are none.
func receivedOf(info content.Info) (o Received, known bool) {
	hosts, err := strconv.ParseInt(info.Labels[labelFromHosts], 10, 64)
	registries, err2 := strconv.ParseInt(info.Labels[labelFromRegistries], 10, 64)
	return Received{Digest: info.Digest.String(), FromHosts: hosts, FromRegistries: registries}, err == nil && err2 == nil
}

// refresh recounts the images after a change.
func (u *Stats) refresh(ctx context.Context) {
	u.mu.Lock()
	u.at = time.Time{}
	u.mu.Unlock()
	if err := u.countImages(ctx); err != nil {
		u.log.Debug("cannot count the images", "error", err) // the next Import does
	}
}

func (u *Stats) isStale() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return time.Since(u.at) > usageAge
}

func (u *Stats) countImages(ctx context.Context) error {
	records, err := u.client.ImageService().List(ctx)
	if err != nil {
		return fmt.Errorf("cannot list images: %w", u.client.MapError(err))
	}
	names := map[digest.Digest]string{}
	for _, record := range records {
		if name := names[record.Target.Digest]; name == "" || record.Name < name { // a tag comes before a digest
			names[record.Target.Digest] = record.Name
		}
	}
	var bytes int64
	var from []Received
	if err := u.client.ContentStore().Walk(ctx, func(i content.Info) error {
		bytes += i.Size
		if o, known := receivedOf(i); known && names[i.Digest] != "" {
			o.Name = familiarName(names[i.Digest])
			from = append(from, o)
		}
		return nil
	}); err != nil {
		return fmt.Errorf("cannot list the images' content: %w", u.client.MapError(err))
	}
	slices.SortFunc(from, func(a, b Received) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Digest, b.Digest)) })
	u.mu.Lock()
	defer u.mu.Unlock()
	u.count, u.bytes, u.from, u.at = len(names), bytes, from, time.Now()
	return nil
}
