package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
)

// mayHaveRules reports whether pods may have left rules: the bridge or the network's directory exists.
func (n *Network) mayHaveRules() bool {
	return n.cfg.bridgeIndex() != 0 || n.hasUsedBridge()
}

// hasUsedBridge reports whether a pod has ever had an address of the built-in network.
func (n *Network) hasUsedBridge() bool {
	_, err := os.Stat(filepath.Join(n.cfg.Dir, n.cfg.Bridge))
	return err == nil
}

// bridgeLink returns a pod's interface if it is on the built-in network's bridge and has its addresses, and otherwise nil. A pod with only
// some of the subnets for new pods, and no earlier one, was not set up completely.
func (n *Network) bridgeLink(podUID string) (*podLink, error) {
	bridge, err := net.InterfaceByName(n.cfg.Bridge)
	if err != nil || n.cfg.CNIConf != "" {
		return nil, nil
	}
	links, err := n.links.listFor(podUID)
	link, ok := links[podUID]
	if err != nil || !ok || link.port.Attrs().MasterIndex != bridge.Index {
		return nil, err
	}
	current := n.cfg.podSubnets()
	if !link.hasAll(current) && !slices.ContainsFunc(link.subnets, func(s netip.Prefix) bool { return !slices.Contains(current, s) }) {
		return nil, nil
	}
	return &link, nil
}

// detachLeftover removes the remains of the network of a pod that is not attached. They date from before a reboot, or from an agent that
// was killed while it attached the pod. A pod on the bridge keeps its interface; Attach rewrites its records if they are lost or wrong.
func (n *Network) detachLeftover(ctx context.Context, podUID string) error {
	link, err := n.bridgeLink(podUID)
	if err != nil {
		return err
	}
	if link != nil {
		return n.removeWrongRecords(podUID, link)
	}
	a, err := n.cachedAttachment(podUID, false)
	if err == nil && a != nil && n.links.hasNetNS(podUID) {
		return nil
	}
	if err == nil {
		err = n.detachPod(ctx, podUID)
	}
	if err != nil {
		return fmt.Errorf("cannot clean up the pod's network: %w", n.cfg.cniError(err))
	}
	return nil
}

// removeWrongRecords removes a pod's records unless they have the addresses of its interface.
func (n *Network) removeWrongRecords(podUID string, link *podLink) error {
	if result, err := n.cachedResult(podUID); result != nil && err == nil && !slices.ContainsFunc(addressesIn(result), func(text string) bool {
		address, _ := netip.ParseAddr(text)
		return !slices.Contains(link.addresses, address)
	}) {
		return nil
	}
	n.log.Warn("the record of a pod's network is missing or wrong; the pod keeps its interface", "pod", podUID, "addresses", link.addresses)
	return n.records.remove(podUID, anyRecord)
}

// restoreRecords rewrites the lost records of pods on the bridge, so that their rules are maintained without another SetUpPod.
func (n *Network) restoreRecords(ctx context.Context) error {
	entries, _ := os.ReadDir(n.namespaces.Path) // missing before the first pod
	var errs []error
	for _, e := range entries {
		if a, err := n.cachedAttachment(e.Name(), false); a == nil && err == nil && n.links.hasNetNS(e.Name()) {
			errs = append(errs, n.restoreRecord(ctx, e.Name()))
		}
	}
	return errors.Join(errs...)
}

func (n *Network) restoreRecord(ctx context.Context, podUID string) error {
	defer n.Lock(podUID)()
	link, err := n.bridgeLink(podUID)
	if link == nil {
		return err
	}
	ports, err := n.reservedPorts(podUID)
	if err == nil {
		err = n.removeWrongRecords(podUID, link)
	}
	if err == nil {
		_, err = n.Attach(ctx, Pod{UID: podUID, Ports: ports})
	}
	return err
}

// releaseLostPods releases the addresses and rules of pods whose network namespaces were lost in a reboot, because these pods may never be
// set up again. An agent does this once, with the first pod; if something fails, it tries again with the next pod.
func (n *Network) releaseLostPods(ctx context.Context, except string) {
	n.cleanupMu.Lock()
	defer n.cleanupMu.Unlock()
	if n.lostPodsReleased {
		return
	}
	errs := []error{n.records.remove("", isDamaged)}
	for _, uid := range n.lostPods() {
		if uid != except {
			errs = append(errs, n.detachPod(ctx, uid))
		}
	}
	if n.cfg.CNIConf == "" {
		v4, v6, _ := natRules(ctx) // without a listing there are no rules; Run reports it
		// Other pods that are being set up hold their locks, and wait here before they get a namespace.
		errs = append(errs, n.removeStaleRules(ctx, v4+v6, func(string) func() { return func() {} }))
	}
	err := errors.Join(errs...)
	n.lostPodsReleased = err == nil
	if err != nil {
		n.log.Warn("cannot remove the networks of deleted pods", "error", err)
	}
}

// lostPods returns the pods of which libcni has a record although their network namespace is gone.
func (n *Network) lostPods() (lost []string) {
	attachments, _ := n.cni.GetCachedAttachments("") // unreadable: detach returns the error
	for _, a := range attachments {
		if !slices.Contains(lost, a.ContainerID) && !n.links.hasNetNS(a.ContainerID) {
			lost = append(lost, a.ContainerID)
		}
	}
	return lost
}

// removeStaleRules removes the NAT rules of the pods in a listing that have no network namespace. Such rules outlive their records, or come
// back with a saved firewall, and would get the traffic of a host port.
func (n *Network) removeStaleRules(ctx context.Context, rules string, lock func(podUID string) (unlock func())) error {
	var errs []error
	for _, uid := range n.nat.podsIn(rules) {
		if n.links.hasNetNS(uid) {
			continue
		}
		unlock := lock(uid)
		if !n.links.hasNetNS(uid) {
			n.log.Info("removing the NAT rules of a deleted pod", "pod", uid)
			errs = append(errs, n.nat.removePod(ctx, uid))
		}
		unlock()
	}
	return errors.Join(errs...)
}
