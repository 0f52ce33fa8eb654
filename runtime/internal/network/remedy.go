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
	blocker := fmt.Sprintf("chain %s of table %s blocks %s", v.chain, v.table, packets)
	if isManagedByIptables(v, pods) {
		return refusal{fmt.Errorf("iptables: %s: %s", blocker, c.iptablesRemedy(v, pods))}
	}
	return refusal{fmt.Errorf("nftables: %s: %s", blocker, c.nftRemedy(v, pods))}
}

// remedy advises a command for the traffic of pods. The command for host ports is separate, because the rule may close them on purpose.
func remedy(forPods, forHostPorts string) string {
	text := "run " + forPods + ", and add these rules to the file that the table is loaded from"
	if forHostPorts != "" {
		text += "; to open all host ports to all clients, also run " + forHostPorts
	}
	return text
}

func (c Config) nftRemedy(v verdict, pods netip.Prefix) string {
	command := func(matches ...string) string {
		var rules []string
		for _, match := range matches {
			rules = append(rules, fmt.Sprintf("insert rule %s %s %s accept", v.table, v.chain, match))
		}
		return "nft '" + strings.Join(rules, "; ") + "'"
	}

	fromPods, toPods := "iifname "+c.Bridge, "oifname "+c.Bridge
	switch {
	case v.precedesRouting() && v.isFromPod:
		return remedy(command(fromPods), "")
	case v.precedesRouting():
		return fmt.Sprintf("that chain cannot exempt pods, so change or delete the rule in: nft list chain %s %s", v.table, v.chain)
	}

	matches := []string{toPods + " ct state established,related"}
	if v.isFromPod { // otherwise this rule would only lift the host's restrictions of pods
		matches = append(matches, fromPods)
	}
	iptables := iptablesFor(pods.Addr().AsSlice())
	for _, subnet := range inFamily(iptables, c.ranges().Host) {
		matches = append(matches, fmt.Sprintf("%s %s daddr %s", toPods, strings.TrimSuffix(iptables, "tables"), subnet))
	}
	return remedy(command(matches...), command(toPods+" ct status dnat"))
}

func isManagedByIptables(v verdict, pods netip.Prefix) bool {
	iptables := iptablesFor(pods.Addr().AsSlice())
	family, table, _ := strings.Cut(v.table, " ")
	ctx, cancel := context.WithTimeout(context.Background(), listTimeout)
	defer cancel()
	return family+"tables" == iptables && exec.CommandContext(ctx, iptables, "-t", table, "-S", v.chain).Run() == nil
}

// iptablesRemedy lets pods pass just before the rule that has dropped them, so that earlier rules still apply to pods.
func (c Config) iptablesRemedy(v verdict, pods netip.Prefix) string {
	iptables := iptablesFor(pods.Addr().AsSlice())
	_, table, _ := strings.Cut(v.table, " ")
	number := ruleNumber(familyOf(pods.Addr()), table, v)
	target := "RETURN" // the rules that follow a chain such as DOCKER-USER still apply
	if slices.Contains([]string{"PREROUTING", "FORWARD", "POSTROUTING"}, v.chain) {
		target = "ACCEPT"
	}
	command := func(matches ...string) string {
		var commands []string
		for _, match := range matches {
			commands = append(commands, fmt.Sprintf("%s -t %s -I %s %d %s -j %s", iptables, table, v.chain, number, match, target))
		}
		return strings.Join(commands, " && ")
	}

	fromPods, toPods := "-i "+c.Bridge, "-o "+c.Bridge
	switch {
	case v.precedesRouting() && v.isFromPod:
		return remedy(command(fromPods), "")
	case v.precedesRouting(), v.chain == "POSTROUTING": // they know only one of the interfaces
		return fmt.Sprintf("that chain cannot exempt pods, so change or delete rule %d of: %s -t %s -L %s --line-numbers",
			number, iptables, table, v.chain)
	}

	matches := []string{toPods + " -m conntrack --ctstate RELATED,ESTABLISHED"}
	if v.isFromPod { // see nftRemedy
		matches = append(matches, fromPods)
	}
	for _, subnet := range inFamily(iptables, c.ranges().Host) {
		matches = append(matches, fmt.Sprintf("%s -d %s", toPods, subnet))
	}
	return remedy(command(matches...), command(toPods+" -m conntrack --ctstate DNAT"))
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
