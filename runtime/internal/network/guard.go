package network

import (
	"bytes"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

const (
	stateEstablishedOrRelated = 1<<1 | 1<<2 // NF_CT_STATE_BIT of IP_CT_ESTABLISHED and IP_CT_RELATED
	statusDNAT                = 1 << 5      // IPS_DST_NAT

	// priorityAfterFirewall lets iptables (0) and firewalld (10) log or reject a packet first.
	priorityAfterFirewall = 20
)

// guard is the nftables table that keeps a host from becoming a router, in one address family. It is a table of its own, because a rule
// that accepts a packet in another table cannot override it, and iptables, ufw and firewalld leave it alone when they reload.
type guard struct {
	bridge string // also the name of the table
	family uint8

	applied string // the guardRules that this agent committed last
	listing []byte // what the kernel made of them
}

// guardRules are the variable parts of a guard.
type guardRules struct {
	closed  []string       // the interfaces from which no new connection is forwarded
	bridges []string       // those of closed that are bridges
	ranges  []netip.Prefix // of the host's pods, which other hosts may reach
}

// ensure replaces the table atomically, unless it has the rules already.
func (g *guard) ensure(r guardRules) error {
	if g.applied == fmt.Sprint(r) && bytes.Equal(g.listing, g.list()) {
		return nil
	}
	err := g.commit(func(t *nftTable) []*nl.NetlinkRequest {
		batch := []*nl.NetlinkRequest{t.tableRequest(unix.NFT_MSG_NEWTABLE), t.chainRequest("forward", unix.NF_INET_FORWARD, priorityAfterFirewall)}
		add := func(verdict int32, matches ...[]*nl.RtAttr) {
			batch = append(batch, t.ruleRequest("forward", slices.Concat(matches...), verdictAction(verdict)))
		}
		add(verdictAccept, matchConnection(unix.NFT_CT_STATE, stateEstablishedOrRelated))
		add(verdictAccept, matchConnection(unix.NFT_CT_STATUS, statusDNAT)) // host ports, and the Services of kube-proxy
		for _, subnet := range r.ranges {
			add(verdictAccept, matchInterface(unix.NFT_META_OIFNAME, g.bridge), matchSubnet(subnet))
		}
		for _, name := range r.bridges { // with br_netfilter, the frames of virtual machines pass this chain too
			add(verdictAccept, matchInterface(unix.NFT_META_IIFNAME, name), matchInterface(unix.NFT_META_OIFNAME, name))
		}
		for _, name := range r.closed {
			add(verdictDrop, matchInterface(unix.NFT_META_IIFNAME, name))
		}
		return batch
	})
	if err != nil {
		return fmt.Errorf("cannot create the nftables table %s, which keeps this host from becoming a router (%w): install the kernel modules "+
			"nf_tables and nft_ct, or set runtime.forwarding: All", g.bridge, err)
	}
	g.applied, g.listing = fmt.Sprint(r), g.list()
	return nil
}

// remove deletes the table, if it exists. It may also come from a saved firewall.
func (g *guard) remove() error {
	if g.list() == nil {
		return nil
	}
	if err := g.commit(func(*nftTable) []*nl.NetlinkRequest { return nil }); err != nil {
		return fmt.Errorf("cannot remove the nftables table %s: %w", g.bridge, err)
	}
	return nil
}

// commit replaces the table by what the requests create.
func (g *guard) commit(requests func(*nftTable) []*nl.NetlinkRequest) error {
	t, err := openTable(g.bridge, g.family)
	if err != nil {
		return err
	}
	defer t.control.Close()
	g.applied = ""
	return t.commitBatch(append(t.removalRequests(), requests(&t)...)...)
}

// list returns the encoded rules of the table; nil if there are none, or the kernel has no nftables.
func (g *guard) list() (listing []byte) {
	request := netfilterRequest(unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_GETRULE, unix.NLM_F_DUMP, g.family, stringAttr(unix.NFTA_RULE_TABLE, g.bridge))
	rules, _ := request.Execute(unix.NETLINK_NETFILTER, 0) // an incomplete listing only causes another commit
	for _, rule := range rules {
		listing = append(listing, rule[nl.SizeofNfgenmsg:]...) // the header has the generation of all tables
	}
	return listing
}
