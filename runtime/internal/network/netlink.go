package network

import (
	"encoding/binary"
	"strings"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// openNetlink opens a socket that receives the messages of the kernel's multicast groups.
//
// It joins the groups itself. If the kernel refuses a group, nl.Subscribe closes the descriptor but keeps an os.File for it. The garbage
// collector later closes that number again, which by then belongs to another file of this process.
func openNetlink(protocol int, groups ...int) (*nl.NetlinkSocket, error) {
	socket, err := nl.Subscribe(protocol)
	if err != nil {
		return nil, err
	}
	for _, group := range groups {
		if err := unix.SetsockoptInt(socket.GetFd(), unix.SOL_NETLINK, unix.NETLINK_ADD_MEMBERSHIP, group); err != nil {
			socket.Close()
			return nil, err
		}
	}
	return socket, nil
}

// netfilterRequest returns a message for conntrack or nftables. Package netlink has no nftables, and reads conntrack only as a whole.
func netfilterRequest(kind, flags int, family uint8, list ...*nl.RtAttr) *nl.NetlinkRequest {
	request := nl.NewNetlinkRequest(kind, flags)
	request.AddData(&nl.Nfgenmsg{NfgenFamily: family})
	for _, a := range list {
		request.AddData(a)
	}
	return request
}

func nestedAttr(kind int, children ...*nl.RtAttr) *nl.RtAttr {
	a := nl.NewRtAttr(kind|unix.NLA_F_NESTED, nil)
	for _, child := range children {
		a.AddChild(child)
	}
	return a
}

func int32Attr(kind int, value int32) *nl.RtAttr {
	return nl.NewRtAttr(kind, nl.BEUint32Attr(uint32(value)))
}

func stringAttr(kind int, value string) *nl.RtAttr {
	return nl.NewRtAttr(kind, nl.ZeroTerminated(value))
}

// attributes is an encoded list of netlink attributes, or the value of an attribute.
type attributes []byte

// get returns the value of an attribute, or nil. It does not allocate.
func (a attributes) get(kind uint16) attributes {
	for len(a) >= unix.NLA_HDRLEN {
		length := int(binary.NativeEndian.Uint16(a))
		if length < unix.NLA_HDRLEN || length > len(a) {
			break
		}
		if binary.NativeEndian.Uint16(a[2:])&nl.NLA_TYPE_MASK == kind {
			return a[unix.NLA_HDRLEN:length]
		}
		a = a[min(len(a), (length+unix.NLA_ALIGNTO-1)&^(unix.NLA_ALIGNTO-1)):]
	}
	return nil
}

func (a attributes) asString() string { return strings.TrimSuffix(string(a), "\x00") }

func (a attributes) equalsUint32(value uint32) bool {
	return len(a) == 4 && binary.BigEndian.Uint32(a) == value
}
