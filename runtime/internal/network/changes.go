package network

import (
	"context"
	"errors"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// guardPause is the least time between two checks of the guard. It bounds the work while a firewall is loaded rule by rule.
const guardPause = 100 * time.Millisecond

// followChanges keeps the forwarding settings current until ctx is done. It reacts at once, because the host is a router while a flush
// has removed the guard, and the guard blocks Docker or libvirt after they have turned forwarding on. The watcher retries after an error.
func (n *Network) followChanges(ctx context.Context) {
	changed := make(chan struct{}, 1)
	signal := func() {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	defer n.subscribe(signal, unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES)()
	defer n.subscribe(func() { n.linksChanged.Store(true); signal() }, unix.NETLINK_ROUTE,
		unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV6_IFADDR, unix.RTNLGRP_IPV4_NETCONF, unix.RTNLGRP_IPV6_NETCONF)()
	signal() // the firewall may have been flushed while picketd was stopped
	for {
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
		if !n.cfg.ranges().Loading {
			_ = n.syncForwarding()
		}
		select {
		case <-ctx.Done():
		case <-time.After(guardPause):
		}
	}
}

// subscribe calls notify after each message of the kernel's multicast groups, until stop is called.
func (n *Network) subscribe(notify func(), protocol int, groups ...uint) (stop func()) {
	socket, err := nl.Subscribe(protocol, groups...)
	if err != nil {
		n.log.Warn("cannot subscribe to changes of the host's network; repairs can take five minutes", "error", err)
		return func() {}
	}
	go func() {
		for {
			if _, _, err := socket.Receive(); err != nil && !errors.Is(err, unix.ENOBUFS) { // lost messages are a change too
				return
			}
			notify()
		}
	}()
	return socket.Close
}
