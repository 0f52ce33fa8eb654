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

// trap is an nftables table that drops the test packets of a flow after the host's firewall has accepted them, so that they reach neither
// the network nor a program. Its chains run beside those of other tables and of iptables-legacy. The kernel reports verdicts as trace
// events.
type trap struct {
	flow            tuple // from a pod to a remote address
	control, events *nl.NetlinkSocket
	commits         uint32 // by how much the trap has raised the generation of the rules
	tracing         bool   // events also report the verdicts of other tables
}

// verdict is what happened to a test packet. The zero value means that it vanished outside of nftables.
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
	if err = t.create(tableOwned); err != nil {
		err = t.create(0)
	}
	if err != nil {
		t.close()
		return nil, fmt.Errorf("cannot create the nftables table %s: %w", probeName, err)
	}
	return t, nil
}

func (t *trap) create(flags int32) error {
	batch := []*nl.NetlinkRequest{
		t.request(unix.NFT_MSG_NEWTABLE), t.request(unix.NFT_MSG_DELTABLE), // in case a killed process has left it
		t.request(unix.NFT_MSG_NEWTABLE, number(unix.NFTA_TABLE_FLAGS, flags)),
		t.chain("prerouting", unix.NF_INET_PRE_ROUTING, priorityFirst),
		t.chain("input", unix.NF_INET_LOCAL_IN, priorityFirst), // for a packet that is redirected to a proxy
		t.chain("output", unix.NF_INET_LOCAL_OUT, priorityFirst),
		t.chain("postrouting", unix.NF_INET_POST_ROUTING, priorityBeforeSNAT),
		t.rule("output", matchAddress(t.flow.to.Addr(), true), drop()), // the ICMP error for a rejected reply
	}
	for _, chain := range []string{"input", "postrouting"} {
		for _, match := range t.matches() {
			batch = append(batch, t.rule(chain, match, trace()), t.rule(chain, match, drop()))
		}
	}
	return t.commit(batch...)
}

// close removes the table.
func (t *trap) close() {
	_ = t.commit(t.request(unix.NFT_MSG_DELTABLE)) // it is gone already, or ends with the socket, or with the next check
	t.control.Close()
	t.events.Close()
}

// traceAll makes all tables report their verdicts on test packets. That is not the default, because iptables-legacy writes its verdicts to
// the kernel's log.
func (t *trap) traceAll() error {
	var batch []*nl.NetlinkRequest
	for _, match := range t.matches() {
		batch = append(batch, t.rule("prerouting", match, trace()))
	}
	t.tracing = true
	return t.commit(batch...)
}

// matches returns the expressions that select the pod's packets, whatever NAT makes of their destination, and the replies.
func (t *trap) matches() [][]*nl.RtAttr {
	sourcePort := matchPayload(unix.NFT_PAYLOAD_TRANSPORT_HEADER, 0, nl.BEUint16Attr(t.flow.from.Port()))
	return [][]*nl.RtAttr{append(matchAddress(t.flow.from.Addr(), false), sourcePort...), matchAddress(t.flow.to.Addr(), false)}
}

// await returns the verdict on the packet that was sent last.
func (t *trap) await(within time.Duration) (verdict, error) {
	var (
		v  verdict
		id attributes // of the packet; an administrator may trace others
	)
	for deadline := time.Now().Add(within); ; {
		messages, err := receive(t.events, time.Until(deadline))
		if err != nil || len(messages) == 0 {
			return verdict{}, err
		}
		for _, m := range messages {
			event := attributes(m.Data[nl.SizeofNfgenmsg:])
			table := event.get(unix.NFTA_TRACE_TABLE).text()
			if table == probeName {
				id = event.get(unix.NFTA_TRACE_ID)
			}
			if !slices.Equal(id, event.get(unix.NFTA_TRACE_ID)) {
				continue
			}
			if index := event.get(unix.NFTA_TRACE_OIF); index != nil {
				v.interfaceOut = index
			}
			if event.get(unix.NFTA_TRACE_VERDICT).get(unix.NFTA_VERDICT_CODE).is(verdictDrop) || event.get(unix.NFTA_TRACE_POLICY).is(verdictDrop) {
				v.passed, v.table, v.chain = table == probeName, tableFamilies[m.Data[0]]+" "+table, event.get(unix.NFTA_TRACE_CHAIN).text()
				return v, nil
			}
		}
		if time.Since(deadline) > within {
			return verdict{}, errors.New("other trace events do not end")
		}
	}
}

var tableFamilies = map[byte]string{unix.NFPROTO_INET: "inet", unix.NFPROTO_IPV4: "ip", unix.NFPROTO_IPV6: "ip6"}

// commit carries out all requests or none. The kernel has queued its errors when the write returns.
func (t *trap) commit(requests ...*nl.NetlinkRequest) error {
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
		messages, err := receive(t.control, 0)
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

// receive returns the next messages of a socket, or none if nothing arrives in time.
func receive(s *nl.NetlinkSocket, within time.Duration) ([]syscall.NetlinkMessage, error) {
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

// request returns a message about the table. Tables, chains and rules all have the table's name as attribute 1.
func (t *trap) request(command int, list ...*nl.RtAttr) *nl.NetlinkRequest {
	flags := unix.NLM_F_CREATE | unix.NLM_F_APPEND
	if command == unix.NFT_MSG_DELTABLE {
		flags = 0
	}
	return netfilterRequest(unix.NFNL_SUBSYS_NFTABLES<<8|command, flags, familyOf(t.flow.from.Addr()), append(list, text(unix.NFTA_TABLE_NAME, probeName))...)
}

func (t *trap) chain(name string, hook, priority int32) *nl.NetlinkRequest {
	return t.request(unix.NFT_MSG_NEWCHAIN, text(unix.NFTA_CHAIN_NAME, name), text(unix.NFTA_CHAIN_TYPE, "filter"),
		nested(unix.NFTA_CHAIN_HOOK, number(unix.NFTA_HOOK_HOOKNUM, hook), number(unix.NFTA_HOOK_PRIORITY, priority)))
}

func (t *trap) rule(chain string, match, action []*nl.RtAttr) *nl.NetlinkRequest {
	return t.request(unix.NFT_MSG_NEWRULE, text(unix.NFTA_RULE_CHAIN, chain), nested(unix.NFTA_RULE_EXPRESSIONS, slices.Concat(match, action)...))
}

func expression(name string, data ...*nl.RtAttr) *nl.RtAttr {
	return nested(unix.NFTA_LIST_ELEM, text(unix.NFTA_EXPR_NAME, name), nested(unix.NFTA_EXPR_DATA, data...))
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
		expression("payload", number(unix.NFTA_PAYLOAD_DREG, unix.NFT_REG_1), number(unix.NFTA_PAYLOAD_BASE, header),
			number(unix.NFTA_PAYLOAD_OFFSET, offset), number(unix.NFTA_PAYLOAD_LEN, int32(len(value)))),
		expression("cmp", number(unix.NFTA_CMP_SREG, unix.NFT_REG_1), number(unix.NFTA_CMP_OP, unix.NFT_CMP_EQ),
			nested(unix.NFTA_CMP_DATA, nl.NewRtAttr(unix.NFTA_DATA_VALUE, value))),
	}
}

// trace is "meta nftrace set 1".
func trace() []*nl.RtAttr {
	return []*nl.RtAttr{
		expression("immediate", number(unix.NFTA_IMMEDIATE_DREG, unix.NFT_REG_1), nested(unix.NFTA_IMMEDIATE_DATA, nl.NewRtAttr(unix.NFTA_DATA_VALUE, []byte{1}))),
		expression("meta", number(unix.NFTA_META_KEY, unix.NFT_META_NFTRACE), number(unix.NFTA_META_SREG, unix.NFT_REG_1)),
	}
}

func drop() []*nl.RtAttr {
	return []*nl.RtAttr{expression("immediate", number(unix.NFTA_IMMEDIATE_DREG, unix.NFT_REG_VERDICT),
		nested(unix.NFTA_IMMEDIATE_DATA, nested(unix.NFTA_DATA_VERDICT, number(unix.NFTA_VERDICT_CODE, verdictDrop))))}
}
