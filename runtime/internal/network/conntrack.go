package network

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Attributes and flags of the kernel's conntrack interface that package nl lacks.
const (
	ctaNATSource      = 6
	ctaNATv4MinIP     = 1
	ctaNATv6MinIP     = 4
	ctaFilter         = 25
	ctaFilterOriginal = 1

	filterProtocol        = 1 << 3
	filterDestinationPort = 1 << 5
)

// tuple is one direction of a UDP flow in the kernel's connection tracking. In a filter, parts may be missing.
type tuple struct{ from, to netip.AddrPort }

// deleteClientFlows deletes the conntrack entries of UDP clients of host ports. The kernel applies DNAT once per flow, so a client that
// never pauses would keep sending to a removed pod, or to the host. Flows to an address in keep are preserved.
func deleteClientFlows(log *slog.Logger, ports []Port, keep []string) {
	ports = slices.DeleteFunc(slices.Clone(ports), func(p Port) bool { return p.Protocol != "udp" })
	if len(ports) == 0 {
		return
	}
	ours, err := net.InterfaceAddrs()
	if err != nil {
		log.Warn("cannot list the host's addresses; traffic to a host port may still go to its previous destination", "error", err)
		return
	}
	stale := func(original, reply tuple) bool {
		to := net.IP(original.to.Addr().AsSlice())
		return slices.ContainsFunc(ports, func(p Port) bool {
			return uint16(p.HostPort) == original.to.Port() && (p.HostIP == "" || to.Equal(net.ParseIP(p.HostIP)))
		}) && !slices.Contains(keep, reply.from.Addr().String()) &&
			(to.IsLoopback() || slices.ContainsFunc(ours, func(a net.Addr) bool { return a.(*net.IPNet).IP.Equal(to) }))
	}
	var filter tuple
	if len(ports) == 1 { // the kernel filters by one port only, and each request walks its whole table
		filter.to = netip.AddrPortFrom(netip.Addr{}, uint16(ports[0].HostPort))
	}
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		if err := deleteFlows(family, filter, stale); err != nil {
			log.Warn("cannot delete conntrack entries; datagrams may still go to their previous destination", "error", err)
		}
	}
}

// deleteSenderFlows deletes the UDP flows that a pod started without its masquerade rule. While in use, they would never get replies.
func deleteSenderFlows(log *slog.Logger, addresses []string) {
	for _, text := range addresses {
		pod, err := netip.ParseAddr(text)
		if err == nil {
			err = deleteFlows(familyOf(pod), tuple{}, func(original, reply tuple) bool { return original.from.Addr() == pod && reply.to.Addr() == pod })
		}
		if err != nil {
			log.Warn("cannot delete conntrack entries; datagrams may still go to their previous destination", "error", err)
		}
	}
}

// deleteFlows deletes the stale UDP flows of an address family. It reads the table as a stream. Linux 5.8 and later send only the flows
// that have the filter's destination port; earlier kernels ignore the filter.
func deleteFlows(family uint8, filter tuple, stale func(original, reply tuple) bool) error {
	flags := uint32(filterProtocol)
	if filter.to.Port() != 0 {
		flags |= filterDestinationPort
	}
	dump := conntrackRequest(nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP, family,
		filter.toAttr(nl.CTA_TUPLE_ORIG), nestedAttr(ctaFilter, nl.NewRtAttr(ctaFilterOriginal, nl.Uint32Attr(flags))))
	var failed error
	err := dump.ExecuteIter(unix.NETLINK_NETFILTER, 0, func(message []byte) bool {
		flow := attributes(message[nl.SizeofNfgenmsg:])
		original, udp := parseTuple(flow.get(nl.CTA_TUPLE_ORIG))
		if reply, _ := parseTuple(flow.get(nl.CTA_TUPLE_REPLY)); !udp || !stale(original, reply) {
			return true
		}
		request := conntrackRequest(nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK, family)
		request.AddRawData(flow) // with its zone and ID
		if _, err := request.Execute(unix.NETLINK_NETFILTER, 0); err != nil && !errors.Is(err, unix.ENOENT) {
			failed = err
		}
		return true
	})
	if err = errors.Join(err, failed); err != nil {
		return fmt.Errorf("cannot delete tracked connections: %w", err)
	}
	return nil
}

// trackFlow creates a conntrack entry for a flow that is masqueraded as source, and returns a function that deletes the entry.
func trackFlow(flow tuple, source netip.Addr) (untrack func(), err error) {
	family, minIP := familyOf(source), ctaNATv4MinIP
	if source.Is6() {
		minIP = ctaNATv6MinIP
	}
	const seconds = 5
	if _, err := conntrackRequest(nl.IPCTNL_MSG_CT_NEW, unix.NLM_F_CREATE|unix.NLM_F_EXCL|unix.NLM_F_ACK, family,
		flow.toAttr(nl.CTA_TUPLE_ORIG), tuple{flow.to, flow.from}.toAttr(nl.CTA_TUPLE_REPLY), int32Attr(nl.CTA_TIMEOUT, seconds),
		nestedAttr(ctaNATSource, nl.NewRtAttr(minIP, source.AsSlice())),
	).Execute(unix.NETLINK_NETFILTER, 0); err != nil {
		return nil, fmt.Errorf("cannot create a tracked connection: %w", err)
	}
	return func() { // if this fails, the flow expires
		_, _ = conntrackRequest(nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK, family, flow.toAttr(nl.CTA_TUPLE_ORIG)).Execute(unix.NETLINK_NETFILTER, 0)
	}, nil
}

func conntrackRequest(command, flags int, family uint8, list ...*nl.RtAttr) *nl.NetlinkRequest {
	return netfilterRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|command, flags, family, list...)
}

func (t tuple) toAttr(kind int) *nl.RtAttr {
	a := nestedAttr(kind, nestedAttr(nl.CTA_TUPLE_PROTO, nl.NewRtAttr(nl.CTA_PROTO_NUM, []byte{unix.IPPROTO_UDP}),
		nl.NewRtAttr(nl.CTA_PROTO_SRC_PORT, nl.BEUint16Attr(t.from.Port())), nl.NewRtAttr(nl.CTA_PROTO_DST_PORT, nl.BEUint16Attr(t.to.Port()))))
	from, to := nl.CTA_IP_V4_SRC, nl.CTA_IP_V4_DST
	if t.from.Addr().Is6() {
		from, to = nl.CTA_IP_V6_SRC, nl.CTA_IP_V6_DST
	}
	if t.from.IsValid() {
		a.AddChild(nestedAttr(nl.CTA_TUPLE_IP, nl.NewRtAttr(from, t.from.Addr().AsSlice()), nl.NewRtAttr(to, t.to.Addr().AsSlice())))
	}
	return a
}

// parseTuple returns false for a protocol other than UDP.
func parseTuple(a attributes) (t tuple, udp bool) {
	addresses, protocol := a.get(nl.CTA_TUPLE_IP), a.get(nl.CTA_TUPLE_PROTO)
	if kind := protocol.get(nl.CTA_PROTO_NUM); len(kind) != 1 || kind[0] != unix.IPPROTO_UDP {
		return tuple{}, false
	}
	end := func(v4, v6, portKind uint16) netip.AddrPort {
		address, ok := netip.AddrFromSlice(addresses.get(v4))
		if !ok {
			address, _ = netip.AddrFromSlice(addresses.get(v6))
		}
		var port [2]byte
		copy(port[:], protocol.get(portKind))
		return netip.AddrPortFrom(address, binary.BigEndian.Uint16(port[:]))
	}
	return tuple{end(nl.CTA_IP_V4_SRC, nl.CTA_IP_V6_SRC, nl.CTA_PROTO_SRC_PORT), end(nl.CTA_IP_V4_DST, nl.CTA_IP_V6_DST, nl.CTA_PROTO_DST_PORT)}, true
}

func familyOf(address netip.Addr) uint8 {
	if address.Is6() {
		return unix.AF_INET6
	}
	return unix.AF_INET
}
