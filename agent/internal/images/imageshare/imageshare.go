// Package imageshare distributes images between the hosts of a fleet, so that few hosts pull from the registry.
//
// Each image has a tracker, a host selected by rendezvous hashing of the image's digest, so there is no election. A host that needs the
// image reports to the tracker which blobs it has and needs (transfer). The tracker assigns each blob a source, either another host or the
// registry (swarm). A host that has a blob becomes a source immediately, preferably for nearby hosts (locality). The tracker's state may be
// lost at any time: hosts then report to the next tracker. If no tracker responds, a host pulls from the registry.
//
// The tracker also forwards a registry's Retry-After (ratelimit.go), so that the other hosts send no requests during that time.
//
// Sources need not be trusted: containerd verifies the digest of each blob.
package imageshare

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/picketd/picket/runtime"
)

// Config connects an Exchange with the fleet and with containerd.
type Config struct {
	Node string
	// Hosts returns the hosts that may provide an image of a repository.
	Hosts func(ctx context.Context, repository string) Hosts
	// Failed returns the hosts that gossip considers failed, and since when. A host that loses power closes no connection.
	Failed func() map[string]time.Time
	// Ping measures the round trip to another host.
	Ping func(node string) (time.Duration, error)
	// Transport returns a transport to another host's API.
	Transport func(node string) (http.RoundTripper, error)
	// Caller returns the host that sent a request.
	Caller func(*http.Request) (string, error)
	// May reports whether a host is authorized for content from one of the repositories.
	May func(node string, repositories []string) bool
	// Blob opens a blob of any image on this host.
	Blob func(ctx context.Context, digest string) (*runtime.ImageBlob, error)
	Log  *slog.Logger
	// UploadSpeed bounds all uploads together, in bytes per second.
	UploadSpeed int64
}

// Hosts is this host's view of the fleet at the start of a pull.
type Hosts struct {
	Others  []string // alive hosts that support image sharing
	Running []string // some of Others that appear to have the image for this host's platform
	Zone    string   // of this host
	Arch    string   // of this host
	// RoundTrips are the known round-trip times to other hosts.
	RoundTrips map[string]time.Duration
}

// Exchange fetches images from other hosts, serves images to them, and acts as a tracker. It is safe for concurrent use.
type Exchange struct {
	config  Config
	tracker tracker
	limiter *rate.Limiter
	served  atomic.Int64
	uploads atomic.Int64 // in progress
}

// New returns an exchange. It starts no goroutines.
func New(c Config) *Exchange {
	return &Exchange{config: c, tracker: tracker{failed: c.Failed}, limiter: rate.NewLimiter(rate.Limit(c.UploadSpeed), uploadBurst)}
}

// Close discards the tracker's state.
func (x *Exchange) Close() error {
	x.tracker.close()
	return nil
}

// Served returns the number of image bytes sent to other hosts.
func (x *Exchange) Served() int64 { return x.served.Load() }

// maxTrackers is how many trackers are tried before falling back to the registry.
const maxTrackers = 3

// Begin implements runtime.ImagePeers. It returns nil, so that the registry is used, if other hosts would deny this host the image, for
// example when a user pulls it before any DaemonSet needs it.
func (x *Exchange) Begin(ctx context.Context, repository, digest string) runtime.ImageExchange {
	hosts := x.config.Hosts(ctx, repository) // first, because it waits for the loop, which may be publishing the pod
	if len(hosts.Others) == 0 || !x.config.May(x.config.Node, []string{repository}) {
		return nil
	}
	list := rendezvousOrder(digest, append(hosts.Others, x.config.Node))
	r := report{Image: digest, Session: rand.Uint64(), Zone: hosts.Zone, Arch: hosts.Arch, Known: hosts.Running}
	x.measureRoundTrips(hosts.RoundTrips, list)
	r.Near = findNeighbours(x.config.Node, list, hosts.RoundTrips)
	slices.SortStableFunc(r.Known, func(a, b string) int {
		return cmp.Compare(Distance(hosts.RoundTrips[a]), Distance(hosts.RoundTrips[b]))
	})
	r.Beside = len(r.Known)
	if i := slices.IndexFunc(r.Known, func(o string) bool { return Distance(hosts.RoundTrips[o]) > 0 }); i >= 0 {
		r.Beside = i
	}
	return x.startTransfer(ctx, list[:min(len(list), maxTrackers)], r)
}

// rendezvousOrder sorts hosts for an image: the first host is its tracker, and the next hosts are the fallbacks. Every host computes the
// same order, and few images change their tracker when a host joins or leaves.
func rendezvousOrder(digest string, hosts []string) []string {
	weights := make(map[string][sha256.Size]byte, len(hosts))
	for _, host := range hosts {
		weights[host] = sha256.Sum256([]byte(digest + "\x00" + host))
	}
	slices.SortFunc(hosts, func(a, b string) int {
		x, y := weights[a], weights[b]
		return bytes.Compare(y[:], x[:])
	})
	return hosts
}
