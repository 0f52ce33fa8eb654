package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"

	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/text/urltext"
)

const (
	// headStart is how long the first door may take to answer before the second is tried too. Further doors follow at intervals of stagger.
	headStart = 2 * time.Second
	stagger   = 250 * time.Millisecond
	// raceTimeout is how long each door may take while no other has answered.
	raceTimeout = 10 * time.Second
	maxResponse = 1 << 16
)

var (
	errSilent = errors.New("no response in time")
	errProxy  = errors.New("not tried, because the proxy is unreachable")
)

// link has connections to a door that no other link shares.
type link struct {
	door fleetinfo.Door
	http.RoundTripper
	probes http.RoundTripper // never runs a credential plugin, which may wait for a person
	proxy  *url.URL          // nil for a direct connection
}

// newLink does not connect yet.
func newLink(base *rest.Config, door fleetinfo.Door) (link, error) {
	config := rest.CopyConfig(base)
	setDoor(config, door)
	config.Impersonate = rest.ImpersonationConfig{} // the command's own requests have the headers already
	if config.Dial == nil {
		config.Dial = (&net.Dialer{Timeout: raceTimeout}).DialContext // client-go shares transports unless there is a dialer
	}
	transport, err := rest.TransportFor(config)
	probes := transport
	if err == nil && config.ExecProvider != nil {
		config.ExecProvider = nil
		probes, err = rest.TransportFor(config)
	}
	return link{door, transport, probes, proxyOf(config)}, err
}

// proxyOf returns the proxy that client-go selects for a door; nil if there is none.
func proxyOf(config *rest.Config) *url.URL {
	find := config.Proxy
	if find == nil {
		find = utilnet.NewProxierWithNoProxyCIDR(http.ProxyFromEnvironment)
	}
	target, err := url.Parse(config.Host)
	if err != nil {
		return nil // the request reports it
	}
	proxy, _ := find(&http.Request{URL: target}) // the request reports an error
	return proxy
}

// setDoor points a configuration at a door. The certificate of a door that the fleet reported is verified by the door's name, which it
// always contains, unlike the current address.
func setDoor(config *rest.Config, door fleetinfo.Door) {
	config.Host, config.ServerName = "https://"+door.Address, cmp.Or(door.Name, config.ServerName)
}

func (l link) get(ctx context.Context, transport http.RoundTripper, path string) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+l.door.Address+path, nil)
	if err != nil {
		return nil, err
	}
	return transport.RoundTrip(r)
}

// probe returns an error unless the door answers in time. Every release serves /version at once, also while it catches up with its fleet.
func (l link) probe(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := l.get(ctx, l.probes, "/version")
	if failed, ok := errors.AsType[*net.OpError](err); ok && failed.Op == "proxyconnect" {
		return errProxy
	}
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return errors.New("the connection was refused") // kubectl would replace a message with the system's wording by its own
	case os.IsTimeout(err):
		return errSilent
	case err != nil:
		return err
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(response.Body, maxResponse)) // so that the connection is reused
	if response.StatusCode >= http.StatusInternalServerError {
		return errors.New(response.Status) // from a load balancer in front of the door
	}
	return nil
}

// race probes the links in order, without waiting long for any. It returns the index of the first that answers, or -1, and the errors of
// the others.
func race(ctx context.Context, links []link) (winner int, errs []error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		index int
		err   error
	}
	results, errs := make(chan result, len(links)), make([]error, len(links))
	for started, failed, wait := 0, 0, headStart; failed < len(links); wait = stagger {
		if i := started; i < len(links) {
			errs[i] = errSilent
			go func() { results <- result{i, links[i].probe(ctx, raceTimeout)} }()
			started++
		}
		select {
		case r := <-results:
			errs[r.index] = r.err
			if r.err == nil {
				return r.index, errs
			}
			failed++
		case <-time.After(wait):
		}
	}
	return -1, errs
}

// noDoorError lists each door with its error.
func noDoorError(links []link, errs []error) error {
	var text strings.Builder
	for i, l := range links {
		fmt.Fprintf(&text, "\n  %s: %v", describe(l.door), errs[i])
	}
	if i := slices.IndexFunc(links, func(l link) bool { return l.proxy != nil }); i >= 0 {
		fmt.Fprintf(&text, "\nThe connections use the proxy %s, from HTTPS_PROXY or the kubeconfig's proxy-url. Check the proxy, or add the doors "+
			"to NO_PROXY", urltext.Mask(links[i].proxy.String()))
	}
	return fmt.Errorf("cannot connect to any door of the fleet:%s", &text)
}
