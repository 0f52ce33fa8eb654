package outbound

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/picketd/picket/internal/text/urltext"
)

const (
	// headStart is how long a direct connection may take before the proxy is tried too. Firewalls often drop it without an answer.
	headStart = 2 * time.Second
	// directTimeout ends a direct connection that has no alternative. No caller waits longer for a request.
	directTimeout = 12 * time.Second
)

// Route is the way to a server. The zero value is a direct connection.
type Route struct {
	Proxy  *url.URL
	direct error // why the proxy is used
}

// Route returns the way to a server that is not a registry. A proxy that was set up for pulls need not reach the site's own servers, and
// NO_PROXY rarely lists them, so the proxy is used only if a direct connection fails, or if that is slow and the proxy reaches the server.
// Plain HTTP is always direct, because the proxy would see its credentials.
func (h Host) Route(server *url.URL) Route {
	route, conn := h.probe(context.Background(), server)
	if conn != nil {
		_ = conn.Close() // nothing was sent
	}
	return route
}

// probe returns the route, and the direct connection if it has opened one.
func (h Host) probe(ctx context.Context, server *url.URL) (Route, net.Conn) {
	if server.Scheme != "https" {
		return Route{}, nil
	}
	proxy, err := h.Proxies().forServer(server)
	if proxy == nil || err != nil { // the direct connection needs no proxy, and the host reports an invalid one
		return Route{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, directTimeout)
	defer cancel()
	address := net.JoinHostPort(server.Hostname(), cmp.Or(server.Port(), "443"))
	tryProxy := time.AfterFunc(headStart, func() {
		if h.proxyReaches(ctx, proxy, address) {
			cancel()
		}
	})
	defer tryProxy.Stop()
	dial := h.Dial
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	conn, err := dial(ctx, "tcp", address)
	switch {
	case errors.Is(err, context.Canceled):
		return Route{proxy, fmt.Errorf("no direct connection to %s within %s", address, headStart)}, nil
	case err != nil:
		return Route{proxy, err}, nil
	}
	return Route{}, conn
}

// proxyReaches reports whether a proxy opens a tunnel to an address. Only through a SOCKS proxy does the server get a request.
func (h Host) proxyReaches(ctx context.Context, proxy *url.URL, address string) bool {
	errOpen := errors.New("the tunnel is open")
	transport := &http.Transport{
		Proxy: http.ProxyURL(proxy), DialContext: h.Dial, TLSClientConfig: WithSystemCAs(&tls.Config{}), DisableKeepAlives: true,
		OnProxyConnectResponse: func(_ context.Context, _ *url.URL, _ *http.Request, response *http.Response) error {
			if response.StatusCode == http.StatusOK {
				return errOpen
			}
			return nil // the transport reports the status
		},
	}
	request := &http.Request{Method: http.MethodHead, URL: &url.URL{Scheme: "https", Host: address}, Header: http.Header{}}
	response, err := transport.RoundTrip(request.WithContext(ctx))
	if err != nil {
		return errors.Is(err, errOpen)
	}
	_ = response.Body.Close() // it is empty
	return true
}

// Annotate adds the route to the error of a request, so that a user sees both failures.
func (r Route) Annotate(err error) error {
	if err == nil || r.direct == nil {
		return err
	}
	return fmt.Errorf("%v; through the proxy %s: %w", r.direct, urltext.Mask(r.Proxy.String()), err)
}

// Transport sends occasional requests, each on a new connection. A proxy in picketd's own environment applies as in any Go program.
// Without one, each request follows Host.Route.
type Transport struct {
	Host Host
	TLS  *tls.Config // nil trusts the system's CAs
}

// RoundTrip implements http.RoundTripper.
func (t Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	proxy, err := Host{}.Proxies().ForRequest(request)
	if err != nil {
		return nil, err
	}
	route := Route{Proxy: proxy}
	var direct net.Conn
	if proxy == nil {
		route, direct = t.Host.probe(request.Context(), request.URL)
	}
	transport := &http.Transport{Proxy: http.ProxyURL(route.Proxy), DialContext: t.Host.Dial, TLSClientConfig: t.TLS, DisableKeepAlives: true}
	if t.TLS == nil {
		transport.TLSClientConfig = WithSystemCAs(&tls.Config{})
	}
	if direct != nil { // a second connection would wait for a slow resolver again
		transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return direct, nil }
	}
	response, err := transport.RoundTrip(request)
	if err != nil && direct != nil {
		_ = direct.Close() // the transport may have closed it
	}
	return response, route.Annotate(err)
}
