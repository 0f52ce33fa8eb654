package podapi

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/freebind"
)

// syncInterval is how often a failed step is retried, and flushed firewall rules are restored.
const syncInterval = 5 * time.Second

// Redirect sends the connections to a local address to another port. See runtime.Redirect.
type Redirect interface {
	Ensure(ctx context.Context, from netip.AddrPort, toPort uint16) error
	Remove(ctx context.Context) error
}

// Endpoint keeps the API reachable for the pods of this host.
type Endpoint struct {
	Issuer   *Issuer // nil: the API is off
	Redirect Redirect
	Kubelet  *Kubelet // nil: the kubelet API is not served
	// Serve serves the pods until ctx is done.
	Serve func(ctx context.Context, l net.Listener, config *tls.Config) error
	// Report is called with the first result, and whenever the result changes. nil: the host is as configured.
	Report func(ctx context.Context, err error)

	served chan error // receives the result of Serve; nil while Serve does not run
}

// Run serves the pods until ctx is done, and retries what fails. The address and the rules stay afterwards, for the next agent. If the API
// is off, Run removes them and returns.
func (e *Endpoint) Run(ctx context.Context) {
	tick := time.NewTicker(syncInterval)
	defer tick.Stop()
	for reported := ""; ctx.Err() == nil; {
		err := e.sync(ctx)
		if result := fmt.Sprint(err); result != reported && ctx.Err() == nil {
			reported = result
			e.Report(ctx, err)
		}
		if e.Issuer == nil && err == nil {
			return
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
	if e.served != nil {
		<-e.served //nolint:errcheck // the agent is stopping, so nothing is retried
	}
	if e.Kubelet != nil {
		e.Kubelet.stop()
	}
}

func (e *Endpoint) sync(ctx context.Context) error {
	if e.Issuer == nil {
		return e.Redirect.Remove(ctx)
	}
	if err := e.Issuer.LoadKeys(); err != nil {
		return err
	}
	err := e.ensureReachable(ctx)
	if e.Kubelet != nil {
		err = errors.Join(err, e.Kubelet.sync(ctx, e.Issuer))
	}
	return err
}

func (e *Endpoint) ensureReachable(ctx context.Context) error {
	// Without its own listener, the redirect would send the pods to the program that has the port.
	if err := e.ensureServing(ctx); err != nil {
		return err
	}
	return e.Redirect.Ensure(ctx, netip.AddrPortFrom(e.Issuer.address, pod.APIPort), ListenPort)
}

func (e *Endpoint) ensureServing(ctx context.Context) error {
	if e.served != nil {
		select {
		case err := <-e.served:
			e.served = nil
			return errors.Join(errors.New("the server has stopped"), err)
		default:
			return nil
		}
	}
	l, err := freebind.Config().Listen(ctx, "tcp4", netip.AddrPortFrom(e.Issuer.address, ListenPort).String())
	if err != nil {
		return fmt.Errorf("%w; no other program may listen on port %d of all addresses", err, ListenPort)
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{e.Issuer.keys.Load().serving}}
	served := make(chan error, 1)
	e.served = served
	go func() {
		err := e.Serve(ctx, l, config)
		l.Close()
		served <- err
	}()
	return nil
}
