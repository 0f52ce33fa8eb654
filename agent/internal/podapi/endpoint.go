package podapi

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/runtime"
)

// syncInterval is how often a failed step is retried, and flushed firewall rules are restored.
const syncInterval = 5 * time.Second

// Redirect sends the connections to a local address to another port. See runtime.Redirect.
type Redirect interface {
	Check(address netip.Addr) error
	Ensure(ctx context.Context, from netip.AddrPort, toPort uint16, openPorts ...uint16) error
	Remove(ctx context.Context) error
}

// ListenFunc opens a listener, also at an address that the host does not have yet.
type ListenFunc func(ctx context.Context, network, address string) (net.Listener, error)

// Endpoint keeps the API reachable for the pods of this host.
type Endpoint struct {
	Issuer   *Issuer // nil: the API is off
	Redirect Redirect
	Port     uint16   // ListenPort, except in tests
	Kubelet  *Kubelet // nil: the kubelet API is not served
	Listen   ListenFunc
	// Serve serves the pods until ctx is done.
	Serve func(ctx context.Context, l net.Listener, config *tls.Config) error
	// Report is called with the first status, and whenever the status changes.
	Report func(ctx context.Context, s Status)

	// redirected is true once the redirect has been set up. Until then, a failure means that the host cannot have one: redirectFails.
	redirected, redirectFails bool

	listener net.Listener // open, but not served yet
	cancel   context.CancelFunc
	served   chan error // receives the result of Serve; nil while Serve does not run
}

// Status is the state of an Endpoint.
type Status struct {
	// Err is nil if the host is as configured.
	Err error
	// Harmless is true if Err only means that the host is unsuitable for the default address or its firewall refuses pods, and none of
	// its pods needs a token.
	Harmless bool
}

// unsuitableError means that the host cannot have the API at its address. Containers start without it.
type unsuitableError struct{ error }

func (e unsuitableError) Error() string {
	return "containers start without a token, because " + e.error.Error()
}

// Prepare decides whether containers get the API. Call it before any pod starts, and then Run, which reports the result.
func (e *Endpoint) Prepare(ctx context.Context) {
	if e.Issuer != nil {
		_ = e.claimAddress(ctx)
	}
}

// Run serves the pods until ctx is done, and retries what fails. The address and the rules stay afterwards, for the next agent. If the API
// is off, Run removes them and returns.
func (e *Endpoint) Run(ctx context.Context) {
	tick := time.NewTicker(syncInterval)
	defer tick.Stop()
	for reported := ""; ctx.Err() == nil; {
		status := e.statusOf(e.sync(ctx))
		if result := fmt.Sprint(status); result != reported && ctx.Err() == nil {
			reported = result
			e.Report(ctx, status)
		}
		if e.Issuer == nil && status.Err == nil {
			return
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
	e.stop()
}

func (e *Endpoint) statusOf(err error) Status {
	unsuitable := errors.As(err, new(unsuitableError)) || errors.Is(err, runtime.ErrPodsCannotConnect)
	return Status{Err: err, Harmless: unsuitable && e.Issuer.Address() == DefaultAddress && !e.Issuer.isNeeded()}
}

// stop returns when the ports are free.
func (e *Endpoint) stop() {
	if e.listener != nil {
		e.listener.Close()
		e.listener = nil
	}
	if e.served != nil {
		e.cancel()
		<-e.served //nolint:errcheck // Serve was cancelled, so its error is no failure
		e.served = nil
	}
	if e.Kubelet != nil {
		e.Kubelet.stop()
	}
}

func (e *Endpoint) sync(ctx context.Context) error {
	if e.Issuer == nil {
		return e.Redirect.Remove(ctx)
	}
	if unsuitable := e.claimAddress(ctx); unsuitable != nil {
		e.stop()
		return cmp.Or(e.Redirect.Remove(ctx), unsuitable)
	}
	if err := e.Issuer.LoadKeys(); err != nil {
		return err
	}
	if e.Kubelet == nil {
		return e.ensureReachable(ctx, nil)
	}
	err := e.Kubelet.sync(ctx, e.Issuer)
	return cmp.Or(err, e.ensureReachable(ctx, e.Kubelet.servedPorts()))
}

// claimAddress checks the host and opens the listener. Without its own listener, the redirect would send the pods to the program that has
// the port.
func (e *Endpoint) claimAddress(ctx context.Context) error {
	err := e.Redirect.Check(e.Issuer.address)
	if err == nil && e.listener == nil && e.served == nil {
		e.listener, err = e.Listen(ctx, "tcp4", netip.AddrPortFrom(e.Issuer.address, e.Port).String())
		if err != nil {
			err = fmt.Errorf("port %d is not free (%w): stop the program that listens there", e.Port, err)
		}
	}
	e.Issuer.offered.Store(err == nil && !e.redirectFails)
	if err != nil {
		return unsuitableError{err}
	}
	return nil
}

func (e *Endpoint) ensureReachable(ctx context.Context, openPorts []uint16) error {
	if err := e.ensureServing(ctx); err != nil {
		return err
	}
	err := e.Redirect.Ensure(ctx, netip.AddrPortFrom(e.Issuer.address, pod.APIPort), e.Port, openPorts...)
	e.redirected = e.redirected || err == nil || errors.Is(err, runtime.ErrPodsCannotConnect)
	e.redirectFails = !e.redirected
	e.Issuer.offered.Store(e.redirected)
	if e.redirectFails {
		return unsuitableError{err}
	}
	return err
}

func (e *Endpoint) ensureServing(ctx context.Context) error {
	if e.served != nil {
		select {
		case err := <-e.served:
			e.cancel()
			e.served = nil
			return errors.Join(errors.New("the server has stopped"), err)
		default:
			return nil
		}
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{e.Issuer.keys.Load().serving}}
	ctx, e.cancel = context.WithCancel(ctx)
	l, served := e.listener, make(chan error, 1)
	e.listener, e.served = nil, served
	go func() {
		err := e.Serve(ctx, l, config)
		l.Close()
		served <- err
	}()
	return nil
}
