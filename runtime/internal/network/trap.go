package network

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

const (
	tableOwned  = 2 // NFT_TABLE_F_OWNER: the table ends with its socket, and "flush ruleset" leaves it alone (Linux 5.12)
	verdictDrop = 0

	priorityFirst      = -1000
	priorityBeforeSNAT = 99
)

// trap is an nftables table that drops a flow's test packets after the host's firewall has accepted them, so that they reach neither the
// network nor a program. It coexists with other tables and iptables-legacy. The kernel reports verdicts as trace events.
type trap struct {
	flow            tuple // from a pod to a remote address
	control, events *nl.NetlinkSocket
	commits         uint32 // by how much the trap has raised the generation of the rules
	tracing         bool   // events also report the verdicts of other tables
}

// verdict is the fate of a test packet. The zero value means that it was dropped outside of nftables.
type verdict struct {
	passed       bool
	interfaceOut attributes // index of the interface through which it would have left
	table, chain string     // that dropped it
}

func openTrap(flow tuple) (_ *trap, err error) {
	t := &trap{flow: flow}
	if t.control, err = nl.Subscribe(unix.NETLINK_NETFILTER); err != nil {
		return nil, fmt.Errorf("cannot connect to nftables: %w", err)
	}
	if t.events, err = nl.Subscribe(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTRACE); err != nil {
		t.control.Close()
		return nil, fmt.Errorf("cannot subscribe to nftables' trace events: %w", err)
	}
	if err = t.createTable(tableOwned); err != nil {
		err = t.createTable(0)
	}
	if err != nil {
		t.close()
		return nil, fmt.Errorf("cannot create the nftables table %s: %w", probeName, err)
	}
	return t, nil
}

func (t *trap) createTable(flags int32) error {
	batch := []*nl.NetlinkRequest{
		t.tableRequest(unix.NFT_MSG_NEWTABLE), t.tableRequest(unix.NFT_MSG_DELTABLE), // in case a killed process has left it
		t.tableRequest(unix.NFT_MSG_NEWTABLE, int32Attr(unix.NFTA_TABLE_FLAGS, flags)),
		t.chainRequest("prerouting", unix.NF_INET_PRE_ROUTING, priorityFirst),
		t.chainRequest("input", unix.NF_INET_LOCAL_IN, priorityFirst), // for a packet that is redirected to a proxy
		t.chainRequest("output", unix.NF_INET_LOCAL_OUT, priorityFirst),
		t.chainRequest("postrouting", unix.NF_INET_POST_ROUTING, priorityBeforeSNAT),
		t.ruleRequest("output", matchAddress(t.flow.to.Addr(), true), dropAction()), // the ICMP error for a rejected reply
	}
	for _, chain := range []string{"input", "postrouting"} {
		for _, match := range t.flowMatches() {
			batch = append(batch, t.ruleRequest(chain, match, traceAction()), t.ruleRequest(chain, match, dropAction()))
		}
	}
	return t.commitBatch(batch...)
}

func (t *trap) close() {
	_ = t.commitBatch(t.tableRequest(unix.NFT_MSG_DELTABLE)) // it is gone already, or ends with the socket, or with the next check
	t.control.Close()
	t.events.Close()
}

// traceAll makes all tables report their verdicts on test packets. It is not the default, because iptables-legacy would log them.
func (t *trap) traceAll() error {
	var batch []*nl.NetlinkRequest
	for _, match := range t.flowMatches() {
		batch = append(batch, t.ruleRequest("prerouting", match, traceAction()))
	}
	t.tracing = true
	return t.commitBatch(batch...)
}

// flowMatches returns the expressions that select the pod's packets, whatever NAT makes of their destination, and the replies.
func (t *trap) flowMatches() [][]*nl.RtAttr {
	sourcePort := matchPayload(unix.NFT_PAYLOAD_TRANSPORT_HEADER, 0, nl.BEUint16Attr(t.flow.from.Port()))
	return [][]*nl.RtAttr{append(matchAddress(t.flow.from.Addr(), false), sourcePort...), matchAddress(t.flow.to.Addr(), false)}
}

// waitForVerdict returns the verdict on the packet that was sent last.
func (t *trap) waitForVerdict(within time.Duration) (verdict, error) {
	var (
		v  verdict
		id attributes // of the packet; an administrator may trace others
	)
	for deadline := time.Now().Add(within); ; {
		messages, err := receiveMessages(t.events, time.Until(deadline))
		if err != nil || len(messages) == 0 {
			return verdict{}, err
		}
		for _, m := range messages {
			event := attributes(m.Data[nl.SizeofNfgenmsg:])
			table := event.get(unix.NFTA_TRACE_TABLE).asString()
			if table == probeName {
				id = event.get(unix.NFTA_TRACE_ID)
			}
			if !slices.Equal(id, event.get(unix.NFTA_TRACE_ID)) {
				continue
			}
			if index := event.get(unix.NFTA_TRACE_OIF); index != nil {
				v.interfaceOut = index
			}
			if event.get(unix.NFTA_TRACE_VERDICT).get(unix.NFTA_VERDICT_CODE).equalsUint32(verdictDrop) || event.get(unix.NFTA_TRACE_POLICY).equalsUint32(verdictDrop) {
				v.passed, v.table, v.chain = table == probeName, tableFamilies[m.Data[0]]+" "+table, event.get(unix.NFTA_TRACE_CHAIN).asString()
				return v, nil
			}
		}
		if time.Since(deadline) > within {
			return verdict{}, errors.New("timed out while reading unrelated nftables trace events")
		}
	}
}

var tableFamilies = map[byte]string{unix.NFPROTO_INET: "inet", unix.NFPROTO_IPV4: "ip", unix.NFPROTO_IPV6: "ip6"}

// commitBatch applies all requests atomically. The kernel has queued its errors when the write returns.
func (t *trap) commitBatch(requests ...*nl.NetlinkRequest) error {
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
func (t *trap) tableRequest(command int, list ...*nl.RtAttr) *nl.NetlinkRequest {
	flags := unix.NLM_F_CREATE | unix.NLM_F_APPEND
	if command == unix.NFT_MSG_DELTABLE {
		flags = 0
	}
	return netfilterRequest(unix.NFNL_SUBSYS_NFTABLES<<8|command, flags, familyOf(t.flow.from.Addr()), append(list, stringAttr(unix.NFTA_TABLE_NAME, probeName))...)
}

func (t *trap) chainRequest(name string, hook, priority int32) *nl.NetlinkRequest {
	return t.tableRequest(unix.NFT_MSG_NEWCHAIN, stringAttr(unix.NFTA_CHAIN_NAME, name), stringAttr(unix.NFTA_CHAIN_TYPE, "filter"),
		nestedAttr(unix.NFTA_CHAIN_HOOK, int32Attr(unix.NFTA_HOOK_HOOKNUM, hook), int32Attr(unix.NFTA_HOOK_PRIORITY, priority)))
}

func (t *trap) ruleRequest(chain string, match, action []*nl.RtAttr) *nl.NetlinkRequest {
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
		nftExpr("cmp", int32Attr(unix.NFTA_CMP_SREG, unix.NFT_REG_1), int32Attr(unix.NFTA_CMP_OP, unix.NFT_CMP_EQ),
			nestedAttr(unix.NFTA_CMP_DATA, nl.NewRtAttr(unix.NFTA_DATA_VALUE, value))),
	}
}

// traceAction is "meta nftrace set 1".
func traceAction() []*nl.RtAttr {
	return []*nl.RtAttr{
		nftExpr("immediate", int32Attr(unix.NFTA_IMMEDIATE_DREG, unix.NFT_REG_1), nestedAttr(unix.NFTA_IMMEDIATE_DATA, nl.NewRtAttr(unix.NFTA_DATA_VALUE, []byte{1}))),
		nftExpr("meta", int32Attr(unix.NFTA_META_KEY, unix.NFT_META_NFTRACE), int32Attr(unix.NFTA_META_SREG, unix.NFT_REG_1)),
	}
}

func dropAction() []*nl.RtAttr {
	return []*nl.RtAttr{nftExpr("immediate", int32Attr(unix.NFTA_IMMEDIATE_DREG, unix.NFT_REG_VERDICT),
		nestedAttr(unix.NFTA_IMMEDIATE_DATA, nestedAttr(unix.NFTA_DATA_VERDICT, int32Attr(unix.NFTA_VERDICT_CODE, verdictDrop))))}
}
