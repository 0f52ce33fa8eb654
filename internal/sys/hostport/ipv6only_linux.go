package hostport

import (
	"encoding/binary"
	"net/netip"
	"strconv"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// The layout of inet_diag_req_v2 and inet_diag_msg. Package netlink does not return the attribute that IsIPv6Only needs.
const (
	diagRequestSize  = 56
	diagStatesOffset = 4
	diagMessageSize  = 72
	diagInodeOffset  = 68
)

// IsIPv6Only reports whether a listener on :: refuses IPv4. It returns false if the kernel does not tell.
func (l Listener) IsIPv6Only() bool {
	if l.Address.Addr() != netip.IPv6Unspecified() {
		return false
	}
	for _, message := range dumpIPv6Listeners(l.Protocol) {
		if len(message) < diagMessageSize {
			continue
		}
		inode := binary.NativeEndian.Uint32(message[diagInodeOffset:])
		if strconv.FormatUint(uint64(inode), 10) != l.Inode {
			continue
		}
		attributes, _ := nl.ParseRouteAttrAsMap(message[diagMessageSize:])
		value := attributes[netlink.INET_DIAG_SKV6ONLY].Value
		return len(value) > 0 && value[0] != 0
	}
	return false
}

func dumpIPv6Listeners(protocol string) [][]byte {
	query := make([]byte, diagRequestSize)
	query[0] = unix.AF_INET6
	query[1] = unix.IPPROTO_TCP
	if protocol == "udp" {
		query[1] = unix.IPPROTO_UDP
	}
	binary.NativeEndian.PutUint32(query[diagStatesOffset:], 1<<netlink.TCP_LISTEN|1<<netlink.TCP_CLOSE)

	request := nl.NewNetlinkRequest(nl.SOCK_DIAG_BY_FAMILY, unix.NLM_F_DUMP)
	request.AddRawData(query)
	messages, _ := request.Execute(unix.NETLINK_INET_DIAG, nl.SOCK_DIAG_BY_FAMILY) // the kernel may lack the module
	return messages
}
