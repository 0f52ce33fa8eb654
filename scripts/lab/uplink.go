package lab

import (
	"fmt"
	"net"
	"net/netip"
	"os/exec"

	"github.com/picketd/picket/internal/testkit/sandbox"
)

// Link is a network card of a host.
type Link string

// The links of a host.
const (
	FleetLink Link = "eth0" // has Host.Address, in the network of the seeds
	Uplink    Link = "eth1" // has Host.UplinkAddress and the default route; it needs Options.Uplink
)

// uplinkNetwork exists only in the lab's namespaces, so all labs can use it.
var uplinkNetwork = netip.MustParsePrefix("198.18.0.0/24")

// UplinkAddress returns the host's address on its Uplink.
func (h *Host) UplinkAddress() netip.Addr {
	return withLastByte(uplinkNetwork, byte(lastByteHosts+h.index))
}

func uplinkGateway() netip.Addr { return withLastByte(uplinkNetwork, lastByteBridge) }

func (h *Host) uplinkPort() string { return h.Name + "-up" }

// createUplinkNetwork creates a second bridge, whose gateway routes to the first one. So a host without its FleetLink still has a route to
// the seeds.
func (l *Lab) createUplinkNetwork() error {
	err := sandbox.IP(l.bridgeNamespace(),
		"link add uplink type bridge stp_state 0 forward_delay 0",
		fmt.Sprintf("addr add %s/24 dev uplink", uplinkGateway()),
		"link set uplink up")
	if err != nil {
		return fmt.Errorf("cannot make the second network: %w", err)
	}
	return sandbox.Run(l.bridgeNamespace(), exec.Command("sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward"))
}

// connectUplink is connectToBridge for the Uplink.
func (h *Host) connectUplink() error {
	err := sandbox.IP(h.lab.bridgeNamespace(),
		fmt.Sprintf("link add %s type veth peer name %s address %s netns %s", h.uplinkPort(), Uplink, macOf(h.UplinkAddress()), h.Namespace),
		fmt.Sprintf("link set %s master uplink up", h.uplinkPort()))
	if err != nil {
		return fmt.Errorf("cannot plug in the uplink: %w", err)
	}
	return h.configureLink(Uplink)
}

func macOf(address netip.Addr) net.HardwareAddr {
	return append(net.HardwareAddr{0x02, 0}, address.AsSlice()...)
}

// DelayLink makes the next boot leave a link down and without an address, until RaiseLink.
func (h *Host) DelayLink(link Link) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.delayed[link] = true
}

// RaiseLink ends DelayLink. If the host has booted, the link gets its address and routes.
func (h *Host) RaiseLink(link Link) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.delayed, link)
	if !h.connected {
		return nil
	}
	return h.configureLink(link)
}

// configureLink brings a link up, unless it is delayed. The caller holds mu.
func (h *Host) configureLink(link Link) error {
	if h.delayed[link] {
		return nil
	}
	address, port, gateway := h.Address, h.Name, netip.Addr{}
	switch {
	case link == Uplink:
		address, port, gateway = h.UplinkAddress(), h.uplinkPort(), uplinkGateway()
	case h.lab.options.PrivateCNI && !h.lab.options.Uplink:
		gateway = h.lab.bridgeAddress()
	}
	setup := []string{fmt.Sprintf("addr add %s/24 dev %s", address, link), fmt.Sprintf("link set %s up", link)}
	if gateway.IsValid() {
		setup = append(setup, "route add default via "+gateway.String()) // the bridge's namespace has no route out of the lab
	}
	if err := sandbox.IP(h.Namespace, setup...); err != nil {
		return err
	}
	return h.lab.awaitForwarding(port)
}
