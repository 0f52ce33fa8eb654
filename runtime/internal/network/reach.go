package network

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/picketd/picket/internal/sys/thread"
)

const (
	// reachTimeout bounds a connection from a pod to its host, which is immediate unless a rule drops it.
	reachTimeout = 2 * time.Second
	// reachPods is how many pods are tried, because a pod may have firewall rules of its own.
	reachPods = 3
)

// ErrPodsCannotConnect means that a Redirect is set up, but the connections of pods do not arrive.
var ErrPodsCannotConnect = errors.New("pods cannot connect")

// reachCheck checks that pods can connect to an address of their host. A rule that accepts them in iptables is no proof: any other table
// of nftables can still refuse them.
type reachCheck struct {
	pods   podLinks
	passed bool // nothing is checked until the owner resets it
	failed bool // the last run failed
}

// run returns an error if no pod could connect, in this run and in the one before: a firewall may refuse all connections while it reloads.
func (c *reachCheck) run(ctx context.Context, address netip.AddrPort) error {
	if c.passed {
		return nil
	}
	connected, err := c.connect(ctx, address)
	failedBefore := c.failed
	c.passed, c.failed = connected, err != nil
	if !failedBefore {
		return nil
	}
	return err
}

// connect returns false and no error if there is no pod to try.
func (c *reachCheck) connect(ctx context.Context, address netip.AddrPort) (connected bool, err error) {
	entries, _ := os.ReadDir(c.pods.namespaces.Path) // missing before the first pod
	tried := 0
	for _, e := range entries {
		if connected || tried == reachPods || !c.pods.hasNetNS(e.Name()) {
			continue
		}
		_ = thread.InNetwork(c.pods.namespaces.Paths(e.Name()).Net, func() error { // it fails if the pod was just removed
			if !hasIPv4Address() {
				return nil
			}
			tried++
			var conn net.Conn
			conn, err = (&net.Dialer{Timeout: reachTimeout}).DialContext(ctx, "tcp4", address.String())
			if err != nil {
				return nil
			}
			connected = true
			return conn.Close()
		})
	}
	return connected, err
}

// hasIPv4Address reports whether the thread's network namespace has an IPv4 address other than loopback. A pod has none during its setup.
func hasIPv4Address() bool {
	addresses, _ := net.InterfaceAddrs() // empty after an error
	return slices.ContainsFunc(addresses, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && prefix.Addr().Is4() && !prefix.Addr().IsLoopback()
	})
}
