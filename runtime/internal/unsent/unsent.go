// Package unsent waits for the data that a pod has written to TCP connections before it ended.
//
// The kernel still sends that data after the process has exited, but not after the pod's interface is removed. A log shipper counts it as
// delivered.
package unsent

import (
	"context"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/internal/sys/thread"
)

const (
	// stallLimit is how long the peers may accept nothing.
	stallLimit = 30 * time.Second
	// totalLimit is how long they may take in all. It leaves time for the rest of the pod's removal, which has two minutes.
	totalLimit = 90 * time.Second
	// pollInterval is how often the connections are read meanwhile.
	pollInterval = 100 * time.Millisecond
)

// closedStates are the states of a connection that its process has closed, and whose peer has not yet acknowledged the end.
var closedStates = []uint8{netlink.TCP_FIN_WAIT1, netlink.TCP_CLOSING, netlink.TCP_LAST_ACK}

// Await waits until the peers have acknowledged the data of the closed connections in a network namespace. If they are too slow, it returns
// the number of bytes that remain.
func Await(ctx context.Context, netns string) (remaining int, err error) {
	return awaitZero(ctx, func() (int, error) { return count(netns) })
}

func awaitZero(ctx context.Context, count func() (int, error)) (int, error) {
	began := time.Now()
	progressAt := began
	previous := 0
	for {
		remaining, err := count()
		if err != nil || remaining == 0 {
			return 0, err
		}

		if remaining < previous {
			progressAt = time.Now()
		}
		previous = remaining
		if time.Since(progressAt) >= stallLimit || time.Since(began) >= totalLimit {
			return remaining, nil
		}

		if !chans.Sleep(ctx, pollInterval) {
			return 0, ctx.Err()
		}
	}
}

// count returns how many bytes of the closed connections in a network namespace are not yet acknowledged.
func count(netns string) (total int, err error) {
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
