package network

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

const (
	verdictDrop   = 0
	verdictAccept = 1
)

// nftTable changes one table of nftables through netlink, so the host needs no program for it.
type nftTable struct {
	name    string
	family  uint8
	control *nl.NetlinkSocket // the owner closes it
	commits uint32            // by how much the table has raised the generation of the rules
}

// openTable connects to nftables. It does not create the table.
func openTable(name string, family uint8) (nftTable, error) {
	control, err := openNetlink(unix.NETLINK_NETFILTER)
	if err != nil {
		return nftTable{}, fmt.Errorf("cannot connect to nftables: %w", err)
	}
	return nftTable{name: name, family: family, control: control}, nil
}

// removalRequests returns the requests that remove the table, also if it does not exist.
func (t *nftTable) removalRequests() []*nl.NetlinkRequest {
	return []*nl.NetlinkRequest{t.tableRequest(unix.NFT_MSG_NEWTABLE), t.tableRequest(unix.NFT_MSG_DELTABLE)}
}

// commitBatch applies all requests atomically. The kernel has queued its errors when the write returns.
func (t *nftTable) commitBatch(requests ...*nl.NetlinkRequest) error {
	marker := func(kind int) []byte {
		request := nl.NewNetlinkRequest(kind, 0)
		request.AddData(&nl.Nfgenmsg{ResId: nl.Swap16(unix.NFNL_SUBSYS_NFTABLES)})
		return request.Serialize()
	}
	batch := marker(unix.NFNL_MSG_BATCH_BEGIN)
	for _, r := range requests {
		batch = append(batch, r.Serialize()...)
	}
	batch = append(batch, marker(unix.NFNL_MSG_BATCH_END)...)
	if err := unix.Sendto(t.control.GetFd(), batch, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return err
	}
	var first error
	for {
		messages, err := receiveMessages(t.control, 0)
		if err != nil {
			return err
		}
		if len(messages) == 0 {
			break
		}
		if m := messages[0]; first == nil && m.Header.Type == unix.NLMSG_ERROR {
			first = unix.Errno(-int32(binary.NativeEndian.Uint32(m.Data)))
		}
	}
	if first == nil {
		t.commits++
	}
	return first
}

// receiveMessages returns the next messages of a socket, or none if nothing arrives in time.
func receiveMessages(s *nl.NetlinkSocket, within time.Duration) ([]syscall.NetlinkMessage, error) {
	for deadline := time.Now().Add(within); ; {
		ready, err := unix.Poll([]unix.PollFd{{Fd: int32(s.GetFd()), Events: unix.POLLIN}}, int(max(time.Until(deadline), 0).Milliseconds()))
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil || ready == 0 {
			return nil, err
		}
		messages, _, err := s.Receive()
		return messages, err
	}
}

// tableRequest returns a message about the table. Tables, chains and rules all have the table's name as attribute 1.
func (t *nftTable) tableRequest(command int, list ...*nl.RtAttr) *nl.NetlinkRequest {
	flags := unix.NLM_F_CREATE | unix.NLM_F_APPEND
	if command == unix.NFT_MSG_DELTABLE {
		flags = 0
	}
	return netfilterRequest(unix.NFNL_SUBSYS_NFTABLES<<8|command, flags, t.family, append(list, stringAttr(unix.NFTA_TABLE_NAME, t.name))...)
}

func (t *nftTable) chainRequest(name string, hook, priority int32) *nl.NetlinkRequest {
	return t.tableRequest(unix.NFT_MSG_NEWCHAIN, stringAttr(unix.NFTA_CHAIN_NAME, name), stringAttr(unix.NFTA_CHAIN_TYPE, "filter"),
		nestedAttr(unix.NFTA_CHAIN_HOOK, int32Attr(unix.NFTA_HOOK_HOOKNUM, hook), int32Attr(unix.NFTA_HOOK_PRIORITY, priority)))
}

func (t *nftTable) ruleRequest(chain string, match, action []*nl.RtAttr) *nl.NetlinkRequest {
	return t.tableRequest(unix.NFT_MSG_NEWRULE, stringAttr(unix.NFTA_RULE_CHAIN, chain), nestedAttr(unix.NFTA_RULE_EXPRESSIONS, slices.Concat(match, action)...))
}

func nftExpr(name string, data ...*nl.RtAttr) *nl.RtAttr {
	return nestedAttr(unix.NFTA_LIST_ELEM, stringAttr(unix.NFTA_EXPR_NAME, name), nestedAttr(unix.NFTA_EXPR_DATA, data...))
}

// matchAddress matches the source or the destination of a packet.
func matchAddress(address netip.Addr, destination bool) []*nl.RtAttr {
	offset := 12
	if address.Is6() {
		offset = 8
	}
	if destination {
		offset += address.BitLen() / 8
	}
	return matchPayload(unix.NFT_PAYLOAD_NETWORK_HEADER, int32(offset), address.AsSlice())
}

func matchPayload(header, offset int32, value []byte) []*nl.RtAttr {
	return []*nl.RtAttr{
		nftExpr("payload", int32Attr(unix.NFTA_PAYLOAD_DREG, unix.NFT_REG_1), int32Attr(unix.NFTA_PAYLOAD_BASE, header),
			int32Attr(unix.NFTA_PAYLOAD_OFFSET, offset), int32Attr(unix.NFTA_PAYLOAD_LEN, int32(len(value)))),
		compare(unix.NFT_CMP_EQ, value),
	}
}

// matchInterface matches the name of the interface that key selects: NFT_META_IIFNAME or NFT_META_OIFNAME.
func matchInterface(key int32, name string) []*nl.RtAttr {
	padded := make([]byte, unix.IFNAMSIZ)
	copy(padded, name)
	return []*nl.RtAttr{nftExpr("meta", int32Attr(unix.NFTA_META_DREG, unix.NFT_REG_1), int32Attr(unix.NFTA_META_KEY, key)), compare(unix.NFT_CMP_EQ, padded)}
}

// matchConnection matches if the connection has any of the bits in the field that key selects: NFT_CT_STATE or NFT_CT_STATUS.
func matchConnection(key int32, bits uint32) []*nl.RtAttr {
	return []*nl.RtAttr{
		nftExpr("ct", int32Attr(unix.NFTA_CT_DREG, unix.NFT_REG_1), int32Attr(unix.NFTA_CT_KEY, key)),
		mask(binary.NativeEndian.AppendUint32(nil, bits)), compare(unix.NFT_CMP_NEQ, make([]byte, 4)),
	}
}

// matchSubnet matches the destination of a packet.
func matchSubnet(subnet netip.Prefix) []*nl.RtAttr {
	return slices.Insert(matchAddress(subnet.Masked().Addr(), true), 1, mask(net.CIDRMask(subnet.Bits(), subnet.Addr().BitLen())))
}

// mask clears the bits of the loaded value that are not in bits.
func mask(bits []byte) *nl.RtAttr {
	return nftExpr("bitwise", int32Attr(unix.NFTA_BITWISE_SREG, unix.NFT_REG_1), int32Attr(unix.NFTA_BITWISE_DREG, unix.NFT_REG_1),
		int32Attr(unix.NFTA_BITWISE_LEN, int32(len(bits))), nestedAttr(unix.NFTA_BITWISE_MASK, nl.NewRtAttr(unix.NFTA_DATA_VALUE, bits)),
		nestedAttr(unix.NFTA_BITWISE_XOR, nl.NewRtAttr(unix.NFTA_DATA_VALUE, make([]byte, len(bits)))))
}

// compare compares the loaded value with another.
func compare(operator int32, value []byte) *nl.RtAttr {
	return nftExpr("cmp", int32Attr(unix.NFTA_CMP_SREG, unix.NFT_REG_1), int32Attr(unix.NFTA_CMP_OP, operator),
		nestedAttr(unix.NFTA_CMP_DATA, nl.NewRtAttr(unix.NFTA_DATA_VALUE, value)))
}

func verdictAction(code int32) []*nl.RtAttr {
	return []*nl.RtAttr{nftExpr("immediate", int32Attr(unix.NFTA_IMMEDIATE_DREG, unix.NFT_REG_VERDICT),
		nestedAttr(unix.NFTA_IMMEDIATE_DATA, nestedAttr(unix.NFTA_DATA_VERDICT, int32Attr(unix.NFTA_VERDICT_CODE, code))))}
}
