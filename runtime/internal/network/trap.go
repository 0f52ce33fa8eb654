package network

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

const (
	tableOwned = 2 // NFT_TABLE_F_OWNER: the table ends with its socket, and "flush ruleset" leaves it alone (Linux 5.12)

	priorityFirst      = -1000
	priorityBeforeSNAT = 99
)

// trap is an nftables table that drops a flow's test packets after the host's firewall has accepted them, so that they reach neither the
// network nor a program. It coexists with other tables and iptables-legacy. The kernel reports verdicts as trace events.
type trap struct {
	nftTable
	flow    tuple // from a pod to a remote address
	events  *nl.NetlinkSocket
	tracing bool // events also report the verdicts of other tables
}

// verdict is the fate of a test packet. The zero value means that it was dropped outside of nftables.
type verdict struct {
	passed       bool
	isFromPod    bool       // the packet was sent on the bridge
	interfaceOut attributes // index of the interface through which it would have left
	table, chain string     // that dropped it
	rule         attributes // the handle of the rule that dropped it; nil for the chain's policy
}

// precedesRouting reports whether the packet was dropped before the host knew where it goes.
func (v verdict) precedesRouting() bool { return v.interfaceOut == nil }

func openTrap(flow tuple) (_ *trap, err error) {
	t := &trap{flow: flow}
	t.nftTable, err = openTable(probeName, familyOf(flow.from.Addr()))
	if err != nil {
		return nil, err
	}
	t.events, err = openNetlink(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTRACE)
	if err != nil {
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
	batch := append(t.removalRequests(), // in case a killed process has left it
		t.tableRequest(unix.NFT_MSG_NEWTABLE, int32Attr(unix.NFTA_TABLE_FLAGS, flags)),
		t.chainRequest("prerouting", unix.NF_INET_PRE_ROUTING, priorityFirst),
		t.chainRequest("input", unix.NF_INET_LOCAL_IN, priorityFirst), // for a packet that is redirected to a proxy
		t.chainRequest("output", unix.NF_INET_LOCAL_OUT, priorityFirst),
		t.chainRequest("postrouting", unix.NF_INET_POST_ROUTING, priorityBeforeSNAT),
		t.ruleRequest("output", matchAddress(t.flow.to.Addr(), true), verdictAction(verdictDrop)), // the ICMP error for a rejected reply
	)
	for _, chain := range []string{"input", "postrouting"} {
		for _, match := range t.flowMatches() {
			batch = append(batch, t.ruleRequest(chain, match, traceAction()), t.ruleRequest(chain, match, verdictAction(verdictDrop)))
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
				v.rule = event.get(unix.NFTA_TRACE_RULE_HANDLE)
				return v, nil
			}
		}
		if time.Since(deadline) > within {
			return verdict{}, errors.New("timed out while reading unrelated nftables trace events")
		}
	}
}

var tableFamilies = map[byte]string{unix.NFPROTO_INET: "inet", unix.NFPROTO_IPV4: "ip", unix.NFPROTO_IPV6: "ip6"}

// traceAction is "meta nftrace set 1".
func traceAction() []*nl.RtAttr {
	return []*nl.RtAttr{
		nftExpr("immediate", int32Attr(unix.NFTA_IMMEDIATE_DREG, unix.NFT_REG_1), nestedAttr(unix.NFTA_IMMEDIATE_DATA, nl.NewRtAttr(unix.NFTA_DATA_VALUE, []byte{1}))),
		nftExpr("meta", int32Attr(unix.NFTA_META_KEY, unix.NFT_META_NFTRACE), int32Attr(unix.NFTA_META_SREG, unix.NFT_REG_1)),
	}
}
