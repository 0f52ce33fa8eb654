package network

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/chans"
)

// guardPause is the least time between two checks of the guard. It bounds the work while a firewall is loaded rule by rule.
const guardPause = 100 * time.Millisecond

// linkSetup is how long the creator of an interface has for its own settings, before picketd lets pods use the interface.
const linkSetup = time.Second

// followChanges keeps the forwarding settings current until ctx is done. It reacts at once, because the host is a router while a flush
// has removed the guard, and the guard blocks Docker or libvirt after they have turned forwarding on. The watcher retries after an error.
func (n *Network) followChanges(ctx context.Context) {
	changed := make(chan struct{}, 1)
	signal := func() { chans.Signal(changed) }
	go n.subscribe(ctx, signal, unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES)
	go n.subscribe(ctx, func() { n.linksChanged.Store(true); signal() }, unix.NETLINK_ROUTE,
		unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV6_IFADDR, unix.RTNLGRP_IPV4_NETCONF, unix.RTNLGRP_IPV6_NETCONF)
	var setUp <-chan time.Time
	for {
		var request forwardingRequest
		select {
		case <-ctx.Done():
			return
		case <-setUp:
			setUp = nil
		case <-changed:
			request.skipNewLinks = true
			if setUp == nil {
				setUp = time.After(linkSetup)
			}
		}
		if !n.cfg.ranges().Loading {
			_ = n.requestForwarding(request)
		}
		chans.Sleep(ctx, guardPause)
	}
}

// subscribe calls notify after each message of the kernel's multicast groups, until ctx is done. While the subscription fails, it
// retries and calls notify every SyncInterval.
func (n *Network) subscribe(ctx context.Context, notify func(), protocol int, groups ...int) {
	for logged := false; ; logged = true {
		err := receiveChanges(ctx, notify, protocol, groups)
		if !logged && ctx.Err() == nil {
			n.log.Warn("cannot subscribe to changes of the host's network; checking periodically", "interval", n.cfg.SyncInterval, "error", err)
		}
		notify()
		if !chans.Sleep(ctx, n.cfg.SyncInterval) {
			return
		}
	}
}

// receiveChanges is one subscription.
func receiveChanges(ctx context.Context, notify func(), protocol int, groups []int) error {
	socket, err := openNetlink(protocol, groups...)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, socket.Close)
	for {
		notify() // first for the time before the subscription, such as a flush while picketd was stopped

		if _, _, err := socket.Receive(); err != nil && !errors.Is(err, unix.ENOBUFS) { // lost messages are a change too
			return err
		}
	}
}
