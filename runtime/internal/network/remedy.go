package network

import (
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// listTimeout bounds the listing of a chain that has dropped a test packet.
const listTimeout = 5 * time.Second

// refusalFor returns the refusal for a verdict, with the command that lets pods through.
func (c Config) refusalFor(v verdict, packets string, pods netip.Prefix) error {
	switch v.table {
	case "":
		legacy := iptablesFor(pods.Addr().AsSlice()) + "-legacy"
		return refusal{fmt.Errorf("the host drops %s, but not in nftables: find the rule with %s -v -L FORWARD, and insert rules before it that "+
			"accept packets from %s and their replies; if there is no such rule, check ip rule and rp_filter", packets, legacy, c.Bridge)}
	case firewalldTable:
		return refusal{fmt.Errorf("firewalld blocks %s (chain %s): allow forwarding in the zone of the pod bridge, or run firewall-cmd --zone=trusted "+
			"--change-interface=%s, and then the same command with --permanent",
			packets, v.chain, c.Bridge)}
	}
	if strings.HasPrefix(v.chain, "ufw") {
		return refusal{fmt.Errorf("ufw blocks %s (chain %s): run ufw route prepend allow in on %s; to open a hostPort, also run "+
			"ufw route prepend allow out on %[3]s to any port CONTAINER_PORT", packets, v.chain, c.Bridge)}
	}

	// iptables cannot read a chain that nft has changed. iptables-save then omits the whole table, and ufw reports that it is inactive.
	if commands := c.iptablesRemedy(v, pods); commands != "" {
		return refusal{fmt.Errorf("iptables: chain %s of table %s blocks %s: run %s, and add these rules to the file that the table is loaded from",
			v.chain, v.table, packets, commands)}
	}
	return refusal{fmt.Errorf("nftables: chain %s of table %s blocks %s: run nft '%s', and add these rules to the file that the table is loaded from",
		v.chain, v.table, packets, c.nftRemedy(v, pods))}
}

func (c Config) nftRemedy(v verdict, pods netip.Prefix) string {
	var rules []string
	for _, rule := range []string{"iifname %s accept", "oifname %s ct state established,related accept", "oifname %s ct status dnat accept"} {
		rules = append(rules, "insert rule "+v.table+" "+v.chain+" "+fmt.Sprintf(rule, c.Bridge))
	}
	for _, subnet := range inFamily(iptablesFor(pods.Addr().AsSlice()), c.ranges().Host) {
		family := strings.TrimSuffix(iptablesFor(subnet.Addr().AsSlice()), "tables")
		rules = append(rules, fmt.Sprintf("insert rule %s %s oifname %s %s daddr %s accept", v.table, v.chain, c.Bridge, family, subnet))
	}
	return strings.Join(rules, "; ")
}

// iptablesRemedy returns the commands that let pods pass just before the rule that has dropped them, so that earlier rules still apply to
// pods. It returns "" if iptables does not manage the chain.
func (c Config) iptablesRemedy(v verdict, pods netip.Prefix) string {
	iptables := iptablesFor(pods.Addr().AsSlice())
	family, table, _ := strings.Cut(v.table, " ")
	ctx, cancel := context.WithTimeout(context.Background(), listTimeout)
	defer cancel()
	if family+"tables" != iptables || exec.CommandContext(ctx, iptables, "-t", table, "-S", v.chain).Run() != nil {
		return ""
	}

	var matches []string
	if v.chain != "POSTROUTING" { // it has no incoming interface
		matches = append(matches, "-i "+c.Bridge)
	}
	if v.chain != "PREROUTING" { // it has no outgoing interface
		matches = append(matches, "-o "+c.Bridge+" -m conntrack --ctstate RELATED,ESTABLISHED,DNAT")
		for _, subnet := range inFamily(iptables, c.ranges().Host) {
			matches = append(matches, fmt.Sprintf("-o %s -d %s", c.Bridge, subnet))
		}
	}

	target := "RETURN" // the rules that follow a chain such as DOCKER-USER still apply
	if slices.Contains([]string{"PREROUTING", "FORWARD", "POSTROUTING"}, v.chain) {
		target = "ACCEPT"
	}
	number := ruleNumber(familyOf(pods.Addr()), table, v)
	var commands []string
	for _, match := range matches {
		commands = append(commands, fmt.Sprintf("%s -t %s -I %s %d %s -j %s", iptables, table, v.chain, number, match, target))
	}
	return strings.Join(commands, " && ")
}

// ruleNumber returns the position of a verdict's rule in its chain, from 1. The policy follows the last rule.
func ruleNumber(family uint8, table string, v verdict) int {
	request := netfilterRequest(unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_GETRULE, unix.NLM_F_DUMP, family,
		stringAttr(unix.NFTA_RULE_TABLE, table), stringAttr(unix.NFTA_RULE_CHAIN, v.chain))
	rules, _ := request.Execute(unix.NETLINK_NETFILTER, 0) // without a listing, the first position lets pods through too
	for i, rule := range rules {
		if slices.Equal(attributes(rule[nl.SizeofNfgenmsg:]).get(unix.NFTA_RULE_HANDLE), v.rule) {
			return i + 1
		}
	}
	return len(rules) + 1
}
