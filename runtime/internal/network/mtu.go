package network

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/vishvananda/netlink"
)

const (
	minMTU6 = 1280  // Linux turns IPv6 off on an interface with less
	maxMTU  = 65535 // of a bridge and a veth pair
)

// mtuSyncer keeps the bridge and all its pods at one MTU, because a bridge silently drops packets that are too large for a port.
type mtuSyncer struct {
	cfg  Config
	pods podLinks

	mu      sync.Mutex
	applied int // 0 until this agent has set the MTU of all pods
}

// desiredMTU returns Config.MTU, else the MTU of the default route, else the smallest MTU of the host's networks, else 0.
func (k *mtuSyncer) desiredMTU() (int, error) {
	if k.cfg.MTU != 0 {
		return k.cfg.MTU, nil
	}
	subnets := k.cfg.activeSubnets()
	var uplinks []uplink
	for _, subnet := range subnets {
		if u, ok := defaultUplink(subnet); ok {
			uplinks = append(uplinks, u)
		}
	}
	if len(uplinks) == 0 {
		for _, subnet := range subnets {
			local, err := k.cfg.localUplinks(subnet)
			if err != nil {
				return 0, err
			}
			uplinks = append(uplinks, local...)
		}
	}
	if len(uplinks) == 0 {
		return 0, nil
	}
	mtu := maxMTU
	for _, u := range uplinks {
		mtu = min(mtu, u.mtu)
	}
	if slices.ContainsFunc(subnets, func(s netip.Prefix) bool { return s.Addr().Is6() }) {
		mtu = max(mtu, minMTU6)
	}
	return mtu, nil
}

// sync gives the wanted MTU to the bridge, if it exists, and to its pods. While the host has no network, they keep their MTU. connect,
// unless it is nil, is called with the MTU for a new pod; the MTU does not change until it returns.
func (k *mtuSyncer) sync(connect func(mtu int) error) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	bridge, err := netlink.LinkByName(k.cfg.Bridge)
	if err != nil && connect == nil {
		return nil // no pod has needed the bridge
	}
	if err != nil {
		return err
	}
	mtu, err := k.desiredMTU()
	if err != nil {
		return err
	}
	if mtu == 0 {
		mtu = bridge.Attrs().MTU
	} else if mtu != k.applied || mtu != bridge.Attrs().MTU {
		if err := k.applyMTU(bridge, mtu); err != nil {
			k.cfg.Log.Error("cannot change the MTU of the pod network; will retry", "mtu", mtu, "error", err)
		}
	}
	if connect == nil {
		return nil
	}
	return connect(mtu)
}

func (k *mtuSyncer) applyMTU(bridge netlink.Link, mtu int) error {
	pods, err := k.pods.listAll()
	errs := []error{err}
	for uid, link := range pods {
		if link.mtu != mtu && link.port.Attrs().MasterIndex == bridge.Attrs().Index {
			if err := k.pods.setMTU(uid, link, mtu); err != nil {
				errs = append(errs, fmt.Errorf("pod %s: %w", uid, err))
			}
		}
	}
	if bridge.Attrs().MTU != mtu {
		k.cfg.Log.Info("changing the MTU of the pod network", "from", bridge.Attrs().MTU, "to", mtu)
	}
	k.applied = 0
	if err := errors.Join(append(errs, netlink.LinkSetMTU(bridge, mtu))...); err != nil {
		return err
	}
	k.applied = mtu
	return nil
}
