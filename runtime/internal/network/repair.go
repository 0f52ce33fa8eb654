package network

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"

	cni "github.com/containernetworking/cni/pkg/types/100"
	"github.com/vishvananda/netlink"
)

// repairLinks connects the pods of the built-in network again after another program, such as a network manager, has changed the bridge or
// its ports. The error lists the pods that stay disconnected.
func (n *Network) repairLinks() error {
	entries, _ := os.ReadDir(n.namespaces.Path) // missing before the first pod
	var errs []error
	for _, e := range entries {
		if !n.links.hasNetNS(e.Name()) {
			continue
		}
		if err := n.repairLink(e.Name()); err != nil {
			errs = append(errs, fmt.Errorf("pod %s is not connected to the bridge %s: %w", n.podName(e.Name()), n.cfg.Bridge, err))
		}
	}
	return errors.Join(errs...)
}

func (n *Network) repairLink(podUID string) error {
	defer n.Lock(podUID)()
	a, err := n.cachedAttachment(podUID, false)
	if err != nil || a == nil || a.Network != n.cfg.Bridge || !n.links.hasNetNS(podUID) {
		return nil //nolint:nilerr // restoreRecords repairs a record
	}
	links, err := n.links.listFor(podUID)
	if err != nil {
		return err
	}
	link, ok := links[podUID]
	if !ok {
		return errors.New("its interface was deleted; delete the pod")
	}
	if n.isConnected(link) {
		return nil
	}
	n.log.Warn("another program has changed the pod bridge; connecting a pod again", "pod", n.podName(podUID))
	return n.connect(podUID, link)
}

// isConnected reports whether a pod's port is up on the bridge, and the bridge is up and the gateway of the pod's subnets.
func (n *Network) isConnected(link podLink) bool {
	bridge, err := netlink.LinkByName(n.cfg.Bridge)
	port := link.port.Attrs()
	if err != nil || port.MasterIndex != bridge.Attrs().Index || port.Flags&bridge.Attrs().Flags&net.FlagUp == 0 {
		return false
	}
	present := bridgeSubnets(n.cfg.Bridge)
	for _, subnet := range link.subnets {
		if n.gateways.isOwn(subnet) && !slices.ContainsFunc(present, subnet.Overlaps) {
			return false
		}
	}
	return true
}

func (n *Network) connect(podUID string, link podLink) error {
	n.gateways.attaching.RLock()
	defer n.gateways.attaching.RUnlock()
	var gateways []*cni.IPConfig
	for _, subnet := range link.subnets {
		if gateway := gatewayOf(subnet); n.gateways.isOwn(subnet) {
			gateways = append(gateways, &cni.IPConfig{Address: *gateway, Gateway: gateway.IP})
		}
	}
	bridge, err := ensureBridge(n.cfg.Bridge, gateways)
	if err != nil {
		return err
	}
	if ports, _ := n.reservedPorts(podUID); len(ports) > 0 { // an unreadable record is reported when its pod uses it
		err = n.cfg.publishOnLoopback()
	}
	return errors.Join(err, netlink.LinkSetMaster(link.port, bridge), netlink.LinkSetHairpin(link.port, true), netlink.LinkSetUp(link.port))
}
