package network

import (
	"context"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/internal/sys/thread"
	"github.com/picketd/picket/internal/sys/waitfor"
)

// The kernel still sends what a process wrote to a TCP connection before it exited. A log shipper counts that data as delivered, so a pod
// keeps its network until its peers have accepted it.

const (
	// unsentTimeout is how long a pod without processes keeps its network for a peer that is slow or unreachable.
	unsentTimeout = 30 * time.Second
	// unsentPollInterval is how often the pod's connections are read meanwhile.
	unsentPollInterval = 100 * time.Millisecond
)

// closedStates are the states of a connection that its process has closed, and whose peer has not yet acknowledged the end.
var closedStates = []uint8{netlink.TCP_FIN_WAIT1, netlink.TCP_CLOSING, netlink.TCP_LAST_ACK}

// AwaitUnsent waits until the peers have acknowledged the data of the pod's closed connections, or until unsentTimeout. It fails only if
// ctx ends. Call it without the pod's lock, for which the repair of firewall rules would wait.
func (n *Network) AwaitUnsent(ctx context.Context, podUID string) error {
	defer waitfor.Step(ctx, "another program to accept the last data that the pod has sent over TCP")()

	deadline := time.Now().Add(unsentTimeout)
	for n.links.hasNetNS(podUID) {
		bytes, err := unsentBytes(n.namespaces.Paths(podUID).Net)
		switch {
		case err != nil:
			n.log.Warn("cannot read a pod's connections; its last data may be lost", "pod", podUID, "error", err)
			return nil
		case bytes == 0:
			return nil
		case time.Now().After(deadline):
			n.log.Warn("a peer has not accepted the last data of a pod, which is lost", "pod", podUID, "bytes", bytes)
			return nil
		}

		if !chans.Sleep(ctx, unsentPollInterval) {
			return ctx.Err()
		}
	}
	return nil
}

// unsentBytes returns how much data of the closed connections in a network namespace is not yet acknowledged.
func unsentBytes(netns string) (total int, err error) {
	err = thread.InNetwork(netns, func() error {
		for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
			sockets, err := netlink.SocketDiagTCP(family)
			if err != nil {
				return err
			}
			for _, socket := range sockets {
				if slices.Contains(closedStates, socket.State) {
					total += max(int(socket.WQueue)-1, 0) // the end of the connection counts as one byte
				}
			}
		}
		return nil
	})
	return total, err
}
