// Package imageshare brings images from one host of the fleet to the next, so that few hosts ask the registry for them.
//
// For each image one host is the tracker: the one that a hash of the image's digest and the hosts' names selects, so nobody elects it. A host
// that needs the image reports to it what it has and what it wants (transfer), and gets the name of a host that has a blob, or is told to fetch
// it from the registry (swarm). Whoever has a blob is a source for it at once, first of all for hosts that are near (places). The tracker's
// knowledge may be lost at any time: hosts then report to the next one. If none answers, a host asks the registry as it would without others.
//
// The tracker also passes on a registry's Retry-After (ratelimit.go), so that the other hosts send no requests during that time.
//
// Nobody needs to be trusted: containerd checks each blob by its digest.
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
	// Hosts returns the hosts that may bring an image of a repository.
	Hosts func(ctx context.Context, repository string) Hosts
	// Ping measures the round trip to another host.
	Ping func(node string) (time.Duration, error)
	// Transport returns a transport to another host's API.
	Transport func(node string) (http.RoundTripper, error)
	// Caller returns the host that sent a request.
	Caller func(*http.Request) (string, error)
	// May reports whether a host may have what came from one of these repositories.
	May func(node string, repositories []string) bool
	// Blob opens a blob of any image on this host.
	Blob func(ctx context.Context, digest string) (*runtime.ImageBlob, error)
	Log  *slog.Logger
	// UploadSpeed bounds all uploads together, in bytes per second.
	UploadSpeed int64
}

// Hosts are what a host knows of the fleet when it needs an image.
type Hosts struct {
	Others  []string // that are alive and know this exchange
	Running []string // some of them that seem to have the image as this host needs it
	Zone    string   // of this host
	Arch    string   // of this host
	// RoundTrips are the times to other hosts, as far as they were measured.
	RoundTrips map[string]time.Duration
}

// Exchange fetches images from other hosts, serves them to others, and is the tracker of some. It is safe for concurrent use.
type Exchange struct {
	config  Config
	tracker tracker
	limiter *rate.Limiter
	served  atomic.Int64
	uploads atomic.Int64 // that last
}

// New returns an exchange. It does nothing until somebody needs an image.
func New(c Config) *Exchange {
	return &Exchange{config: c, limiter: rate.NewLimiter(rate.Limit(c.UploadSpeed), uploadBurst)}
}

// Close forgets what other hosts have reported.
func (x *Exchange) Close() error {
	x.tracker.close()
	return nil
}

// Served returns how many bytes of images other hosts got from this one.
func (x *Exchange) Served() int64 { return x.served.Load() }

// maxTrackers is how many hosts are asked about an image until the registry is.
const maxTrackers = 3

// Begin implements runtime.ImagePeers. Other hosts would refuse what this one may not have, such as an image that somebody pulls for a DaemonSet to
// come: all of that is from the registry.
func (x *Exchange) Begin(ctx context.Context, repository, digest string) runtime.ImageExchange {
	if !x.config.May(x.config.Node, []string{repository}) {
		return nil
	}
	hosts := x.config.Hosts(ctx, repository)
	if len(hosts.Others) == 0 {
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

// rendezvousOrder sorts hosts for an image: the first one is its tracker, and the next ones are in its place. Every host gets the same order, and when a
// host comes or goes, few images get another tracker.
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
