package network

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"

	"github.com/godbus/dbus/v5"
	"github.com/vishvananda/netlink"

	"github.com/picketd/picket/internal/sys/waitfor"
)

// noLegacyTables is part of the error of iptables-legacy on a kernel that has only nftables. Newer plugins do not need iptables.
const noLegacyTables = "can't initialize ip"

// firewall makes the host forward the packets of the built-in network.
type firewall struct {
	cfg  Config
	exec *cniExec
	mu   sync.Mutex // held while the forwarding rules are checked and added
}

// allowForwarding adds the filterRules that are missing. They stay as long as the bridge.
func (f *firewall) allowForwarding(ctx context.Context) error {
	if f.cfg.CNIConf != "" {
		return nil
	}
	defer waitfor.Step(ctx, "iptables or firewalld to allow the traffic of pods")()
	f.trustBridge(ctx)
	f.mu.Lock()
	defer f.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, cniTimeout)
	defer cancel()
	for _, iptables := range f.cfg.iptablesCommands() {
		var checks []string
		for _, rule := range f.cfg.filterRules(iptables) {
			checks = append(checks, "--check "+rule.spec)
		}
		if f.exec.applyRules(ctx, iptables, "filter", checks...) == nil {
			continue // all rules exist, as for every pod but the first
		}
		for _, rule := range f.cfg.filterRules(iptables) {
			err := exec.CommandContext(ctx, iptables, rule.args("--check")...).Run()
			if err == nil || errors.Is(err, exec.ErrNotFound) { // without iptables there is no drop policy, and newer plugins do not need iptables
				continue
			}
			if output, err := exec.CommandContext(ctx, iptables, rule.args(rule.add)...).CombinedOutput(); err != nil && !strings.Contains(string(output), noLegacyTables) {
				return fmt.Errorf("cannot add the firewall rules that forward pod traffic: %w: %s", err, strings.TrimSpace(string(output)))
			}
		}
	}
	return nil
}

// iptablesCommands returns the commands for the address families (IPv4, IPv6) that pods have.
func (c Config) iptablesCommands() (commands []string) {
	for _, subnet := range c.activeSubnets() {
		if command := iptablesFor(subnet.Addr().AsSlice()); !slices.Contains(commands, command) {
			commands = append(commands, command)
		}
	}
	return commands
}

// trustBridge adds the built-in network's bridge to firewalld's zone "trusted". firewalld rejects packets from an interface without a
// zone. It does so in chains behind those of iptables, where picket's own rules have no effect. If the bridge has a zone already, it
// keeps it. firewalld forgets the new zone when it is reloaded.
func (f *firewall) trustBridge(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, cniTimeout)
	defer cancel()
	bus, err := dbus.ConnectSystemBus(dbus.WithContext(ctx)) // the connection ends with ctx
	if err != nil {
		return // firewalld does not run without D-Bus
	}
	err = bus.Object("org.fedoraproject.FirewallD1", "/org/fedoraproject/FirewallD1").
		CallWithContext(ctx, "org.fedoraproject.FirewallD1.zone.addInterface", dbus.FlagNoAutoStart, "trusted", f.cfg.Bridge).Err
	var refused dbus.Error
	if errors.As(err, &refused) && (strings.HasPrefix(refused.Name, "org.freedesktop.DBus.Error.") || strings.HasPrefix(refused.Error(), "ZONE_")) {
		return // firewalld does not run, or the bridge has a zone: ZONE_ALREADY_SET, ZONE_CONFLICT
	}
	if err != nil {
		f.cfg.Log.Warn("cannot add the pod bridge to firewalld's trusted zone; firewalld may block pod traffic", "error", err)
	}
}

// Uninstall removes the Redirect, the network's files in runDir, and the built-in network's bridge with its rules and sysctls.
func (n *Network) Uninstall(ctx context.Context) error {
	if err := NewRedirect(n.cfg, n.namespaces).Remove(ctx); err != nil {
		return err
	}
	if err := errors.Join(os.RemoveAll(string(n.backup.copies)), os.RemoveAll(n.gateways.dir)); err != nil {
		return err
	}
	if n.cfg.CNIConf != "" && !n.hasUsedBridge() { // a bridge of that name belongs to another agent
		return nil
	}
	if n.mayHaveRules() {
		_ = n.rangeRules.sync(ctx, Ranges{}) // a rule that remains has no effect without the bridge
	}
	for _, iptables := range []string{"iptables", "ip6tables"} { // the host's range may have had a family that PodCIDR lacks
		for _, rule := range n.cfg.filterRules(iptables) {
			// It fails when there is no such rule any more.
			for exec.CommandContext(ctx, iptables, rule.args("--delete")...).Run() == nil {
			}
		}
	}
	bridge, err := netlink.LinkByName(n.cfg.Bridge)
	if err == nil {
		err = errors.Join(n.nat.removeSharedChains(ctx), netlink.LinkDel(bridge))
	}
	if err != nil && !errors.As(err, &netlink.LinkNotFoundError{}) {
		return fmt.Errorf("cannot remove the pod bridge %s: %w", n.cfg.Bridge, err)
	}
	return errors.Join(n.forwarding[0].uninstall(), n.forwarding[1].uninstall())
}

// filterRule is a rule of the table filter.
type filterRule struct {
	add  string // --append or --insert
	spec string // it begins with the chain
}

func (r filterRule) args(command string) []string {
	return append([]string{"--wait", command}, strings.Fields(r.spec)...)
}

// filterRules returns the rules of the built-in network for iptables or ip6tables.
func (c Config) filterRules(iptables string) []filterRule {
	rules := []filterRule{ // Docker and ufw drop forwarded packets by default. The host's own rules take precedence.
		{"--append", "FORWARD -i " + c.Bridge + " -j ACCEPT"},
		{"--append", "FORWARD -o " + c.Bridge + " -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT"},
	}
	if iptables == ipv4.iptables { // after publishOnLoopback, the kernel would let pods connect to the host's services on 127.0.0.1
		rules = append(rules, filterRule{"--insert", "INPUT -d 127.0.0.0/8 -i " + c.Bridge + " -m conntrack ! --ctstate RELATED,ESTABLISHED,DNAT -j DROP"})
	}
	return rules
}
