package image

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/containerd/v2/core/transfer"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/semaphore"

	"github.com/picketd/picket/internal/sys/outbound"
	"github.com/picketd/picket/internal/text/urltext"
)

const (
	// resolveIdleTimeout bounds the wait for data while a tag is resolved. It is containerd's timeout for response headers: a proxy cache
	// responds only after its upstream has.
	resolveIdleTimeout = 30 * time.Second
	// pullIdleTimeout bounds the wait for data while an image is fetched. The pull as a whole has no deadline.
	pullIdleTimeout = time.Minute
	// maxParallelLayers bounds the parallel downloads of one pull.
	maxParallelLayers = 3
)

// registryClient requests one image with one login, from the hosts in hosts.toml and then from its own registry. Close it after use.
type registryClient struct {
	resolver remotes.Resolver
	image    imageName
	login    Credential
	all      []Credential
	proxy    func(*http.Request) (*url.URL, error)

	limits limitGate

	read        byteCounter
	idleTimeout atomic.Int64 // time.Duration
	// lastFailed is set if the last request found its server unavailable. If all mirrors fail, that server is the image's own registry.
	lastFailed atomic.Bool

	mu    sync.Mutex
	hosts map[string]bool // the configured hosts; only they may receive the login
	idle  []interface{ CloseIdleConnections() }
}

// openRegistry returns a client without connecting. all lists the available logins, from which the login for a mirror is selected.
func (p *puller) openRegistry(ctx context.Context, image imageName, login Credential, all []Credential) *registryClient {
	proxy := outbound.Host{Containerd: p.client.Config.Address}.Proxies().ForRequest
	g := &registryClient{read: byteCounter{total: &p.traffic.registries}, image: image, login: login, all: all, proxy: proxy, hosts: map[string]bool{}}
	g.setIdleTimeout(pullIdleTimeout)
	g.limits.limits = &p.limits
	options := config.HostOptions{Credentials: g.credentialsFor, UpdateClient: g.configureClient, HostDir: p.hostDirs.hostDirFunc(p.log)}
	configured := config.ConfigureHosts(ctx, options)
	g.resolver = docker.NewResolver(docker.ResolverOptions{Hosts: func(name string) ([]docker.RegistryHost, error) {
		hosts, err := configured(name)
		g.mu.Lock()
		defer g.mu.Unlock()
		for _, h := range hosts {
			g.hosts[h.Host] = true
		}
		return hosts, err
	}})
	if o, ok := g.resolver.(remotes.ResolverWithOptions); ok {
		o.SetOptions(transfer.WithDownloadLimiter(semaphore.NewWeighted(maxParallelLayers)))
	}
	return g
}

func (g *registryClient) setIdleTimeout(d time.Duration) { g.idleTimeout.Store(int64(d)) }

// resolve returns the descriptor that the image's name currently refers to.
func (g *registryClient) resolve(ctx context.Context) (ocispec.Descriptor, error) {
	_, desc, err := g.resolver.Resolve(ctx, g.image.record)
	return desc, err
}

// close closes the idle connections, which no other client shares.
func (g *registryClient) close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, c := range g.idle {
		c.CloseIdleConnections()
	}
}

// credentialsFor returns the login for a host. As with a kubelet, mirrors get the login for the registry that they mirror, unless they have
// one of their own. Other hosts, to which a registry redirects or refers for a token, get no login.
func (g *registryClient) credentialsFor(host string) (user, secret string, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.hosts[host] {
		return "", "", nil
	}
	login := g.login
	if own := slices.IndexFunc(g.all, func(c Credential) bool { return registryMatches(c.Registry, host) }); own >= 0 && host != g.image.registry {
		login = g.all[own]
	}
	user, secret = login.userAndSecret()
	return user, secret, nil
}

// configureClient sets the proxy, the CAs, the rate limits and the idle timeout on an HTTP client.
func (g *registryClient) configureClient(c *http.Client) error {
	if _, done := c.Transport.(*idleTimeoutTransport); done { // a copy of a client that is already configured
		return nil
	}
	if t, ok := c.Transport.(*http.Transport); ok {
		if g.proxy != nil {
			t.Proxy = g.proxy
		}
		t.TLSClientConfig = outbound.WithSystemCAs(t.TLSClientConfig)
	}
	if idle, ok := c.Transport.(interface{ CloseIdleConnections() }); ok {
		g.mu.Lock()
		g.idle = append(g.idle, idle)
		g.mu.Unlock()
	}
	c.Transport = &idleTimeoutTransport{registry: g, base: g.limits.wrapTransport(c.Transport)}
	return nil
}

// idleTimeoutTransport cancels a request when no data arrives for too long, but never while data arrives.
type idleTimeoutTransport struct {
	registry *registryClient
	base     http.RoundTripper
}

func (t *idleTimeoutTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(request.Context())
	s := &idleTimer{limit: time.Duration(t.registry.idleTimeout.Load()), cancel: cancel}
	stop := s.start()
	response, err := t.base.RoundTrip(request.WithContext(ctx))
	stop()
	if err != nil {
		cancel()
		err = t.registry.annotateProxy(request, s.mapError(err))
		t.registry.lastFailed.Store(isUnreachable(err))
		return nil, err
	}
	t.registry.lastFailed.Store(isUnavailableStatus(response.StatusCode))
	body := &idleTimeoutBody{response.Body, s, nil}
	if response.StatusCode/100 == 2 && isForImage(request) {
		body.read = &t.registry.read
	}
	response.Body = body
	return response, nil
}

// isForImage reports whether a request is for a part of an image, and not for a login. A registry may redirect it to anywhere.
func isForImage(r *http.Request) bool {
	for r.Response != nil {
		r = r.Response.Request
	}
	return strings.Contains(r.URL.Path, "/manifests/") || strings.Contains(r.URL.Path, "/blobs/")
}

// annotateProxy adds the request's proxy to an error. Otherwise a user would look for the fault at the registry.
func (g *registryClient) annotateProxy(request *http.Request, err error) error {
	if g.proxy == nil {
		return err
	}
	if proxy, _ := g.proxy(request); proxy != nil {
		return fmt.Errorf("through the proxy %s: %w", urltext.Mask(proxy.String()), err)
	}
	return err
}

// idleTimeoutBody limits the time of each read, but not the time between reads, so that a slow disk causes no timeout.
type idleTimeoutBody struct {
	io.ReadCloser
	timer *idleTimer
	read  *byteCounter // nil: not counted
}

func (b *idleTimeoutBody) Read(p []byte) (int, error) {
	stop := b.timer.start()
	n, err := b.ReadCloser.Read(p)
	stop()
	if b.read != nil {
		b.read.countBytes(n)
	}
	if err != nil {
		err = b.timer.mapError(err)
	}
	return n, err
}

func (b *idleTimeoutBody) Close() error {
	defer b.timer.cancel()
	return b.ReadCloser.Close()
}

// idleTimer cancels a request when its limit is reached.
type idleTimer struct {
	limit   time.Duration
	cancel  context.CancelFunc
	reached atomic.Bool
}

func (s *idleTimer) start() (stop func() bool) {
	return time.AfterFunc(s.limit, func() {
		s.reached.Store(true)
		s.cancel()
	}).Stop
}

// mapError returns a idleTimeoutError if the request failed because the limit was reached, else err.
func (s *idleTimer) mapError(err error) error {
	if err != io.EOF && s.reached.Load() { // io.EOF is the normal end of a body
		return &idleTimeoutError{s.limit}
	}
	return err
}

// idleTimeoutError is not a net.Error with Timeout, because the resolver would keep retrying the request.
type idleTimeoutError struct{ after time.Duration }

func (e *idleTimeoutError) Error() string { return fmt.Sprintf("no answer within %s", e.after) }

// Credential is a login for one registry (host, or host/path prefix as in dockerconfigjson).
type Credential struct {
	Registry, Username, Password, IdentityToken string
}

// matchingCredentials returns the credentials for an image, in the order in which they are tried: as with the kubelet, all whose registry matches
// the image's name. If there are none, it returns an empty one, for a try without a login.
func matchingCredentials(all []Credential, image imageName) []Credential {
	var found []Credential
	for _, c := range all {
		if registryMatches(c.Registry, image.repository) {
			found = append(found, c)
		}
	}
	if len(found) == 0 {
		return []Credential{{}}
	}
	return found
}

// registryMatches reports whether a docker config's registry ("quay.io", "*.example.com:5000", "quay.io/team",
// "https://index.docker.io/v1/") covers a repository ("quay.io/team/app"). As in Kubernetes' documentation a star stands for (part of)
// one label of the host, ports must be equal, and a path covers what is below it.
func registryMatches(registry, repository string) bool {
	wantHost, wantPath, _ := strings.Cut(bareRegistry(registry), "/")
	host, below, _ := strings.Cut(repository, "/")
	if wantPath != "" && below != wantPath && !strings.HasPrefix(below, wantPath+"/") {
		return false
	}
	return hostMatches(wantHost, host)
}

// bareRegistry strips what docker login writes around a registry: https://index.docker.io/v1/ is docker.io.
func bareRegistry(registry string) string {
	registry = strings.TrimPrefix(strings.TrimPrefix(registry, "https://"), "http://")
	registry = strings.TrimRight(registry, "/")
	for _, version := range []string{"/v1", "/v2"} {
		registry = strings.TrimSuffix(registry, version)
	}
	switch host, _, _ := strings.Cut(registry, "/"); host {
	case "index.docker.io", "registry-1.docker.io", "registry.hub.docker.com":
		return "docker.io" + strings.TrimPrefix(registry, host)
	}
	return registry
}

func hostMatches(pattern, host string) bool {
	patternHost, patternPort := splitPort(pattern)
	hostName, port := splitPort(host)
	labels, want := strings.Split(hostName, "."), strings.Split(patternHost, ".")
	return patternPort == port && slices.EqualFunc(want, labels, func(pattern, label string) bool {
		ok, err := path.Match(pattern, label)
		return err == nil && ok
	})
}

func splitPort(host string) (name, port string) {
	name, port, err := net.SplitHostPort(host)
	if err != nil {
		return host, ""
	}
	return name, port
}

// userAndSecret returns a credential as containerd expects it: an identity token is a secret without a user.
func (c Credential) userAndSecret() (user, secret string) {
	if c.IdentityToken != "" {
		return "", c.IdentityToken
	}
	return c.Username, c.Password
}

// hashCredentials returns a hash that distinguishes sets of credentials without storing them.
func hashCredentials(list []Credential) string {
	encoded, _ := json.Marshal(list) // strings only
	sum := sha256.Sum256(encoded)
	return hex.EncodeToString(sum[:])
}
