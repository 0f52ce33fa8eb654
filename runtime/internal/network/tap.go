package network

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/chans"
)

// probeName is the name of the tap device and of the nftables table that exist during a firewall check.
const probeName = "picket-check"

// tap makes the kernel receive packets as if they had arrived on another interface. The kernel removes the device when it is closed, also
// if the process is killed. Its name is unique, so only one check runs on a host at a time.
type tap struct {
	fd     int
	link   netlink.Link
	target *netlink.U32
}

// openTap waits until no other check runs, and creates the device.
func openTap(ctx context.Context) (*tap, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("cannot open /dev/net/tun: %w", err)
	}
	t := &tap{fd: fd}
	if err := t.create(ctx); err != nil {
		t.close()
		return nil, fmt.Errorf("cannot create interface %s: %w", probeName, err)
	}
	return t, nil
}

func (t *tap) create(ctx context.Context) error {
	request, err := unix.NewIfreq(probeName)
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI | unix.IFF_TUN_EXCL)
	for err = unix.IoctlIfreq(t.fd, unix.TUNSETIFF, request); errors.Is(err, unix.EBUSY); err = unix.IoctlIfreq(t.fd, unix.TUNSETIFF, request) {
		if !chans.Sleep(ctx, 50*time.Millisecond) {
			return err
		}
	}
	if err != nil {
		return err
	}
	setLinkSysctl("ipv6", probeName, "disable_ipv6", "1") // no address, and no route
	t.link, err = netlink.LinkByName(probeName)
	if err != nil {
		return err
	}
	// udev replaces a MAC address that was not set explicitly.
	if err := errors.Join(netlink.LinkSetHardwareAddr(t.link, tapMAC), netlink.LinkSetUp(t.link)); err != nil {
		return err
	}
	return netlink.QdiscAdd(&netlink.Ingress{QdiscAttrs: netlink.QdiscAttrs{LinkIndex: t.link.Attrs().Index, Parent: netlink.HANDLE_INGRESS}})
}

var tapMAC = net.HardwareAddr{0x02, 'p', 'i', 'c', 'k', 't'}

func (t *tap) close() { _ = unix.Close(t.fd) }

// injectPacket makes the kernel receive an IP packet on the interface with the given index.
func (t *tap) injectPacket(index int, packet []byte) error {
	if t.target != nil {
		if err := netlink.FilterDel(t.target); err != nil {
			return fmt.Errorf("cannot remove a traffic filter: %w", err)
		}
	}
	redirect := netlink.NewMirredAction(index)
	redirect.MirredAction = netlink.TCA_INGRESS_REDIR
	t.target = &netlink.U32{Actions: []netlink.Action{redirect}, FilterAttrs: netlink.FilterAttrs{
		LinkIndex: t.link.Attrs().Index, Parent: netlink.MakeHandle(0xffff, 0), Priority: 1, Protocol: unix.ETH_P_ALL,
	}}
	if err := netlink.FilterAdd(t.target); err != nil {
		return fmt.Errorf("cannot add a traffic filter (kernel modules cls_u32 and act_mirred): %w", err)
	}
	etherType := uint16(unix.ETH_P_IP)
	if packet[0]>>4 == 6 {
		etherType = unix.ETH_P_IPV6
	}
	if _, err := unix.Write(t.fd, slices.Concat(tapMAC, tapMAC, binary.BigEndian.AppendUint16(nil, etherType), packet)); err != nil {
		return fmt.Errorf("cannot write a test packet: %w", err)
	}
	return nil
}

// buildPacket returns an empty UDP datagram, or a TCP SYN. Its time to live suffices for this host only.
func (t tuple) buildPacket(protocol byte) []byte {
	const ttl = 2
	be := binary.BigEndian
	segment, sumAt := be.AppendUint16(be.AppendUint16(nil, t.from.Port()), t.to.Port()), 6
	if protocol == unix.IPPROTO_TCP {
		const words, syn = 5, 0x02
		segment, sumAt = append(segment, 0, 0, 0, 1, 0, 0, 0, 0, words<<4, syn, 0xff, 0xff, 0, 0, 0, 0), 16
	} else {
		segment = append(segment, 0, 8, 0, 0)
	}
	addresses, length := slices.Concat(t.from.Addr().AsSlice(), t.to.Addr().AsSlice()), byte(len(segment))
	be.PutUint16(segment[sumAt:], internetChecksum(slices.Concat(addresses, []byte{0, protocol, 0, length}, segment)))
	if t.from.Addr().Is6() {
		return slices.Concat([]byte{6 << 4, 0, 0, 0, 0, length, protocol, ttl}, addresses, segment)
	}
	header := append([]byte{4<<4 | 5, 0, 0, 20 + length, 0, 0, 0, 0, ttl, protocol, 0, 0}, addresses...)
	be.PutUint16(header[10:], internetChecksum(header))
	return append(header, segment...)
}

// internetChecksum returns the Internet checksum (RFC 1071) of an even number of bytes. It is never 0, which in UDP means none.
func internetChecksum(data []byte) uint16 {
	var sum uint32
	for word := range slices.Chunk(data, 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
	}
	return uint16(0xffff - sum%0xffff)
}
