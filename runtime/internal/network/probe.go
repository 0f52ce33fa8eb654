package network

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const (
	// The kernel usually handles a test packet before the write returns. A packet without a verdict is sent again, with tracing, and
	// counts as dropped after verdictTimeout.
	firstVerdictTimeout = 20 * time.Millisecond
	verdictTimeout      = 500 * time.Millisecond
	// probeLockTimeout bounds the wait for the check of another process.
	probeLockTimeout = 15 * time.Second
	// probedUplinks bounds the routes that are tried for an address family.
	probedUplinks = 4

	firewalldTable = "inet firewalld"

	portDNS   = 53
	portHTTPS = 443
)

// refusal is the error of a check that found that the host does not forward pod traffic. Any other error means that the check failed.
type refusal struct{ error }

// CheckForwarding returns an error if the host does not forward packets of the built-in network, or if that cannot be checked. While
// no pod is on the bridge it returns nil.
//
// It does not interpret rules. It makes the kernel receive a pod's packet on the bridge and the reply on the uplink, and drops both once the
// firewall has accepted them. A firewall that accepts DNS or HTTPS to some network restricts pods on purpose, which is no error. Neither
// are rules on who may connect to a host port.
func (c Config) CheckForwarding(ctx context.Context) error { return (&probe{cfg: c}).run(ctx) }

// probe is one run of CheckForwarding.
type probe struct {
	cfg      Config
	bridge   int
	tap      *tap
	gateways *gateways // if set, an admin's own subnets on the bridge are skipped

	commits uint32 // by how much the run has raised the generation of the rules
	skipped bool   // an address family has no route to try
}

func (p *probe) run(ctx context.Context) error {
	bridge, err := netlink.LinkByName(p.cfg.Bridge)
	if err != nil || p.cfg.CNIConf != "" || !hasCarrier(bridge) {
		return nil
	}
	p.bridge = bridge.Attrs().Index
	defer func() {
		if p.tap != nil {
			p.tap.close()
		}
	}()
	for _, subnet := range bridgeSubnets(p.cfg.Bridge) {
		if p.gateways != nil && !p.gateways.isOwn(subnet) {
			continue
		}
		err := p.checkSubnet(ctx, subnet)
		if err == nil {
			err = p.checkIncoming(subnet)
		}
		if errors.As(err, &refusal{}) {
			return err
		}
		if err != nil {
			return fmt.Errorf("cannot check whether the firewall blocks pod traffic: %w", err)
		}
	}
	return nil
}

// checkSubnet returns the refusal on the first route, unless packets pass on one of the routes.
func (p *probe) checkSubnet(ctx context.Context, pods netip.Prefix) error {
	if err := p.cfg.checkSysctls(pods); err != nil || p.cfg.NoTestPackets {
		return err
	}
	uplinks, err := p.candidateUplinks(pods)
	if err != nil || len(uplinks) == 0 || !hasGateway(p.bridge, pods) {
		p.skipped = true
		return err
	}
	if p.tap == nil {
		ctx, cancel := context.WithTimeout(ctx, probeLockTimeout)
		defer cancel()
		p.tap, err = openTap(ctx)
		if err != nil {
			return err
		}
	}
	var first error
	for _, u := range uplinks {
		if err := ctx.Err(); err != nil {
			return err
		}
		err := p.checkUplink(pods, u)
		if !errors.As(err, &refusal{}) {
			return err
		}
		if isLinkUp(p.bridge) && isLinkUp(u.index) { // else the kernel has dropped the packet before any rule
			first = cmp.Or(first, err)
		}
	}
	p.skipped = p.skipped || first == nil
	return first
}

// candidateUplinks returns the default route and the subnet of its interface, because blocklists often contain the addresses that are reserved for
// documentation. Without a default route it returns the host's subnets.
func (p *probe) candidateUplinks(pods netip.Prefix) ([]uplink, error) {
	list, err := p.cfg.localUplinks(pods)
	list = slices.DeleteFunc(list, func(u uplink) bool { return !u.remote.IsValid() })
	if first, ok := defaultUplink(pods); ok {
		list = append([]uplink{first}, slices.DeleteFunc(list, func(u uplink) bool { return u.index != first.index })...)
	}
	return list[:min(len(list), probedUplinks)], err
}

// hasGateway reports whether the host routes a subnet to the bridge. A route of another program may take precedence.
func hasGateway(bridge int, pods netip.Prefix) bool {
	u, ok := routeTo(lastAddress(pods).Prev())
	return ok && u.index == bridge
}

// probeSource returns the address and port of the pod in a test packet.
func probeSource(pods netip.Prefix) netip.AddrPort {
	const ephemeral, ports = 32768, 28000
	return netip.AddrPortFrom(lastAddress(pods).Prev(), uint16(ephemeral+rand.IntN(ports)))
}

func (p *probe) checkUplink(pods netip.Prefix, u uplink) error {
	pod := probeSource(pods)
	flow := tuple{pod, netip.AddrPortFrom(u.remote, portDNS)}
	t, err := openTrap(flow)
	if err != nil {
		return err
	}
	defer func() {
		t.close()
		p.commits += t.commits
	}()
	v, err := p.sendPacket(t, p.bridge, flow.buildPacket(unix.IPPROTO_UDP))
	if err != nil {
		return err
	}
	if !v.passed {
		v, err = p.sendPacket(t, p.bridge, tuple{pod, netip.AddrPortFrom(u.remote, portHTTPS)}.buildPacket(unix.IPPROTO_TCP))
		if err != nil || v.passed {
			return err
		}
		v.isFromPod = true
		return p.cfg.refusalFor(v, "outgoing pod traffic on "+u.name, pods)
	}
	if !v.interfaceOut.equalsUint32(uint32(u.index)) {
		return nil // NAT or a routing rule has redirected the packet, so the reply's way is unknown
	}
	untrack, err := trackFlow(flow, u.source)
	if err != nil {
		return err
	}
	defer untrack()
	v, err = p.sendPacket(t, u.index, tuple{flow.to, netip.AddrPortFrom(u.source, pod.Port())}.buildPacket(unix.IPPROTO_UDP))
	if err != nil || v.passed {
		return err
	}
	return p.cfg.refusalFor(v, "replies to pods on "+u.name, pods)
}

// sendPacket injects a packet on an interface and returns its verdict.
func (p *probe) sendPacket(t *trap, index int, packet []byte) (verdict, error) {
	if err := p.tap.injectPacket(index, packet); err != nil {
		return verdict{}, err
	}
	if t.tracing {
		return t.waitForVerdict(verdictTimeout)
	}
	if v, err := t.waitForVerdict(firstVerdictTimeout); err != nil || v.passed {
		return v, err
	}
	if err := t.traceAll(); err != nil {
		return verdict{}, fmt.Errorf("cannot trace a test packet: %w", err)
	}
	return p.sendPacket(t, index, packet)
}

// checkSysctls returns a refusal if forwarding is off for the address family of a subnet.
func (c Config) checkSysctls(pods netip.Prefix) error {
	names := []string{ipv6.global}
	if pods.Addr().Is4() {
		names = []string{ipv4.linkSwitch(c.Bridge)}
		if u, ok := defaultUplink(pods); ok {
			names = append(names, ipv4.linkSwitch(u.name))
		}
	}
	for _, name := range names {
		if readSysctl(name) == "0" {
			return refusal{fmt.Errorf("the host does not forward pod traffic, because %s is 0: run sysctl -w %[1]s=1, and correct the file in "+
				"/etc/sysctl.d that sets it", sysctlKey(name))}
		}
	}
	return nil
}
