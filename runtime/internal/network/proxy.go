package network

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
)

// proxiedFamilies returns the iptables commands of the address families in which kube-proxy sends connections to a pod on the bridge.
// rules is a listing of the NAT tables.
func (c Config) proxiedFamilies(rules string) (commands []string) {
	subnets := bridgeSubnets(c.Bridge)
	for line := range strings.Lines(rules) {
		_, target, _ := strings.Cut(line, " --to-destination ")
		endpoint, err := netip.ParseAddrPort(strings.TrimSpace(target))
		if err != nil || !strings.HasPrefix(line, "-A KUBE-SEP-") {
			continue
		}
		onBridge := slices.ContainsFunc(subnets, func(s netip.Prefix) bool { return s.Contains(endpoint.Addr()) })
		if command := iptablesFor(endpoint.Addr().AsSlice()); onBridge && !slices.Contains(commands, command) {
			commands = append(commands, command)
		}
	}
	return commands
}

// checkBridgeNetfilter returns why pods cannot reach a Service's pod on the same bridge, or "". The reply does not leave the bridge, so it
// gets the Service's address back only if bridged packets pass netfilter.
func (c Config) checkBridgeNetfilter(commands []string) string {
	for _, iptables := range commands {
		all, _ := os.ReadFile("/proc/sys/net/bridge/bridge-nf-call-" + iptables) // missing without the module
		own, _ := os.ReadFile("/sys/class/net/" + c.Bridge + "/bridge/nf_call_" + iptables)
		if string(all) != "1\n" && (all == nil || string(own) != "1\n") {
			return fmt.Sprintf("pods cannot reach Services whose pods are on the same host, because bridged traffic bypasses kube-proxy's rules: run "+
				"modprobe br_netfilter && sysctl -w net.bridge.bridge-nf-call-%s=1, and add both to /etc/modules-load.d and /etc/sysctl.d", iptables)
		}
	}
	return ""
}
