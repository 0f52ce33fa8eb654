package runtimetest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"github.com/picketd/picket/internal/sys/chans"
)

// Registry is an in-process image registry, on loopback by default. WriteHosts makes it stand in for docker.io or any other registry.
type Registry struct {
	Host string // 127.0.0.1:port

	network        string // the network namespace it listens in, "" for ours
	reservedSocket int    // keeps the port reserved after Refuse
	images         http.Handler

	mu             sync.Mutex
	server         *http.Server
	user, password string
	status         int           // the status of every response, unless 0
	delay          time.Duration // before each answer
	limits         []limit
	counts         Requests
	speed          *rate.Limiter // of all answers together, in bytes per second
}

// limit answers the requests whose path contains a text with 429.
type limit struct {
	path       string
	retryAfter time.Duration
}

// Requests counts the requests to a registry, including rejected requests. Push is not counted.
type Requests struct {
	Manifests, Blobs, Other int
	Limited                 int   // how many of these Limit answered with 429
	Bytes                   int64 // of the answers
}

// Total returns the number of requests.
func (r Requests) Total() int { return r.Manifests + r.Blobs + r.Other }

// StartRegistry is NewRegistry for a test.
func StartRegistry(t testing.TB) *Registry {
	t.Helper()
	r, err := NewRegistry()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Close() })
	return r
}

// NewRegistry starts an empty registry.
func NewRegistry() (*Registry, error) { return NewRegistryIn("", "127.0.0.1:0") }

// NewRegistryIn starts an empty registry at an address of the network namespace mounted at a path.
func NewRegistryIn(network, address string) (*Registry, error) {
	r := &Registry{network: network, speed: rate.NewLimiter(rate.Inf, 0), images: registry.New(registry.Logger(log.New(io.Discard, "", 0)))}
	if err := InNetwork(network, func() error { return r.reservePort(address) }); err != nil {
		return r, fmt.Errorf("cannot take an address for the registry: %w", err)
	}
	return r, r.listen()
}

// reservePort binds a socket that never listens. It keeps the port reserved, and connections are refused while there is no listener.
func (r *Registry) reservePort(address string) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	family, socket := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Addr: at.Addr().As16(), Port: int(at.Port())})
	if at.Addr().Is4() {
		family, socket = unix.AF_INET, &unix.SockaddrInet4{Addr: at.Addr().As4(), Port: int(at.Port())}
	}
	r.reservedSocket, err = unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	if err := unix.SetsockoptInt(r.reservedSocket, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
		return err
	}
	if err := unix.Bind(r.reservedSocket, socket); err != nil {
		return err
	}
	bound, err := unix.Getsockname(r.reservedSocket)
	if err != nil {
		return err
	}
	r.Host = address
	if at.Port() == 0 {
		r.Host = netip.AddrPortFrom(at.Addr(), uint16(bound.(*unix.SockaddrInet4).Port)).String()
	}
	return nil
}

func (r *Registry) listen() error {
	var l net.Listener
	err := InNetwork(r.network, func() (err error) {
		l, err = net.Listen("tcp", r.Host)
		return err
	})
	if err != nil {
		return fmt.Errorf("cannot start registry: %w", err)
	}
	server := &http.Server{Handler: r}
	r.server = server
	go func() { _ = server.Serve(l) }() // ends with Close
	return nil
}

// Close ends the registry and every request.
func (r *Registry) Close() error {
	r.Heal()
	return errors.Join(r.server.Close(), unix.Close(r.reservedSocket))
}

// Push stores an image under a name; the registry's host in it may be any.
func (r *Registry) Push(imageName string, image v1.Image) error {
	ref, err := name.ParseReference(imageName)
	if err != nil {
		return fmt.Errorf("cannot parse image name: %w", err)
	}
	host, err := name.NewRegistry(r.Host, name.Insecure)
	if err != nil {
		return fmt.Errorf("cannot parse the registry's own address: %w", err)
	}
	tag := host.Repo(ref.Context().RepositoryStr()).Tag(ref.Identifier())
	if err := remote.Write(tag, image, remote.WithTransport(handlerTransport{r.images})); err != nil {
		return fmt.Errorf("cannot push %s: %w", imageName, err)
	}
	return nil
}

// handlerTransport hands requests to a handler without a network in between.
type handlerTransport struct{ handler http.Handler }

func (d handlerTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if request.Body == nil {
		request.Body = http.NoBody
	}
	d.handler.ServeHTTP(w, request)
	response := w.Result()
	response.Request = request
	return response, nil
}

// WriteHosts writes hosts.toml files to dir that send all pulls from the named hosts ("docker.io", or "_default" for all) to r.
func (r *Registry) WriteHosts(dir string, hosts ...string) error {
	var errs []error
	for _, host := range hosts {
		file := filepath.Join(dir, host, "hosts.toml")
		errs = append(errs, os.MkdirAll(filepath.Dir(file), 0o755))
		// Naming it the server too leaves no other place to fall back to.
		content := fmt.Sprintf("server = %q\n\n[host.%[1]q]\n  capabilities = [\"pull\", \"resolve\"]\n", "http://"+r.Host)
		errs = append(errs, os.WriteFile(file, []byte(content), 0o644))
	}
	return errors.Join(errs...)
}

// RequireLogin requires HTTP Basic authentication. An empty user allows anonymous access.
func (r *Registry) RequireLogin(user, password string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.user, r.password = user, password
}

// Slow limits the total bandwidth of all responses.
func (r *Registry) Slow(bytesPerSecond int) {
	r.speed.SetBurst(64 << 10)
	r.speed.SetLimit(rate.Limit(bytesPerSecond))
}

// Fail answers every request with a status such as 401, 404 or 503, until Heal.
func (r *Registry) Fail(status int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status = status
}

// Limit answers 429 to the requests whose path contains a text, until Heal: "/manifests/" for all manifests, a layer's digest for that
// layer, "" for every request. The answer has a Retry-After header in whole seconds, unless retryAfter is 0.
func (r *Registry) Limit(path string, retryAfter time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.limits = append(r.limits, limit{path, retryAfter})
}

// Delay delays each response until Heal, like a proxy cache that waits for its upstream.
func (r *Registry) Delay(d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.delay = d
}

// Refuse ends the server: connections are refused until Reopen.
func (r *Registry) Refuse() error { return r.server.Close() }

// Reopen listens again after Refuse, at the same address.
func (r *Registry) Reopen() error { return r.listen() }

// Heal ends Fail, Limit and Delay.
func (r *Registry) Heal() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status, r.limits, r.delay = 0, nil, 0
}

// Requests returns and resets the counters.
func (r *Registry) Requests() Requests {
	r.mu.Lock()
	defer r.mu.Unlock()
	counts := r.counts
	r.counts = Requests{}
	return counts
}

// ServeHTTP implements http.Handler.
func (r *Registry) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	status, delay := r.admitRequest(request, w.Header())
	if delay > 0 {
		if !chans.Sleep(request.Context(), delay) {
			return
		}
	}
	if status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Basic realm="runtimetest"`)
	}
	if status != 0 {
		http.Error(w, http.StatusText(status), status)
		return
	}
	r.images.ServeHTTP(slowWriter{w, request.Context(), r}, r.closeRange(request))
}

// closeRange adds the end to an open byte range, which resumes a download. The registry library supports only closed ranges.
func (r *Registry) closeRange(request *http.Request) *http.Request {
	from, open := strings.CutSuffix(request.Header.Get("Range"), "-")
	if !open || request.Method != http.MethodGet {
		return request
	}
	whole := httptest.NewRecorder()
	head := request.Clone(request.Context())
	head.Method = http.MethodHead
	head.Header.Del("Range")
	r.images.ServeHTTP(whole, head)
	size, err := strconv.ParseInt(whole.Header().Get("Content-Length"), 10, 64)
	if err != nil {
		return request
	}
	closed := request.Clone(request.Context())
	closed.Header.Set("Range", fmt.Sprintf("%s-%d", from, size-1))
	return closed
}

// slowWriter counts the bytes of a response, and applies the registry's bandwidth limit.
type slowWriter struct {
	http.ResponseWriter
	ctx      context.Context
	registry *Registry
}

func (w slowWriter) Write(p []byte) (sent int, err error) {
	for part := range slices.Chunk(p, 64<<10) {
		if w.registry.speed.Limit() != rate.Inf {
			if err := w.registry.speed.WaitN(w.ctx, len(part)); err != nil {
				return sent, err
			}
		}
		n, err := w.ResponseWriter.Write(part)
		w.registry.mu.Lock()
		w.registry.counts.Bytes += int64(n)
		w.registry.mu.Unlock()
		sent += n
		if err != nil {
			return sent, err
		}
	}
	return sent, nil
}

// admitRequest counts a request and returns its faults; status 0 means success. It adds Retry-After to the response header.
func (r *Registry) admitRequest(request *http.Request, answer http.Header) (status int, delay time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case strings.Contains(request.URL.Path, "/manifests/"):
		r.counts.Manifests++
	case strings.Contains(request.URL.Path, "/blobs/"):
		r.counts.Blobs++
	default:
		r.counts.Other++
	}
	user, password, _ := request.BasicAuth()
	if r.status == 0 && r.user != "" && (user != r.user || password != r.password) {
		return http.StatusUnauthorized, r.delay
	}
	for _, l := range r.limits {
		if strings.Contains(request.URL.Path, l.path) {
			r.counts.Limited++
			if l.retryAfter > 0 {
				answer.Set("Retry-After", strconv.Itoa(int(l.retryAfter/time.Second)))
			}
			return http.StatusTooManyRequests, r.delay
		}
	}
	return r.status, r.delay
}
