package network

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/thread"
)

const (
	// noKernelModule is part of the error of iptables-nft if the kernel lacks the module of a match or target.
	noKernelModule = "missing kernel module?"
	missingModules = "the kernel lacks the modules of iptables: on RHEL, Rocky Linux and AlmaLinux 10, run dnf install kernel-modules-extra-$(uname -r)"
)

// CheckKernel returns an error if the host cannot create the interfaces and rules of the built-in network. It creates them in a temporary
// network namespace, so the host's network does not change. It returns nil if the process is not permitted to try.
func (c Config) CheckKernel(ctx context.Context) error {
	if c.CNIConf != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, cniTimeout)
	defer cancel()
	return thread.Isolate(func() error { // commands inherit the thread's namespace
		if unix.Unshare(unix.CLONE_NEWNET) != nil {
			return nil
		}
		for _, link := range []netlink.Link{
			&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: c.Bridge}}, &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: portPrefix}, PeerName: podInterface},
		} {
			if err := netlink.LinkAdd(link); err != nil {
				return fmt.Errorf("pods without hostNetwork cannot start, because the kernel cannot create an interface: install the kernel module %s (%w)", link.Type(), err)
			}
		}
		for _, subnet := range c.podSubnets() {
			if err := c.tryRules(ctx, subnet); err != nil {
				return fmt.Errorf("pods without hostNetwork cannot start: %w", c.cniError(err))
			}
		}
		return nil
	})
}

// tryRules creates a rule with each match and target that pods need.
func (c Config) tryRules(ctx context.Context, subnet netip.Prefix) error {
	if g := (guard{bridge: c.Bridge, family: familyOf(subnet.Addr())}); !c.ForwardAll {
		if err := g.ensure(guardRules{}); err != nil {
			return err
		}
	}
	iptables := iptablesFor(subnet.Addr().AsSlice())
	lines := append(samplePortRules(subnet), "*filter")
	for _, rule := range c.filterRules(iptables) {
		lines = append(lines, rule.add+" "+rule.spec)
	}
	err := restoreInThread(ctx, iptables, append(lines, "COMMIT"))
	if errors.Is(err, exec.ErrNotFound) {
		if _, err := exec.LookPath("nft"); err == nil {
			return nil // enough for pods without a hostPort
		}
		return errors.New("failed to locate iptables")
	}
	return err
}

// samplePortRules returns a NAT table with each match and target that host ports need.
func samplePortRules(subnet netip.Prefix) []string {
	lines := append([]string{"*nat"}, missingSharedRules(nil)...)
	lines = append(lines, portRules(chainPorts, subnet, Port{HostPort: 1, ContainerPort: 1, Protocol: "tcp"})...)
	return append(lines, "-A "+chainPorts+" -p tcp -m multiport --dports 1", "COMMIT")
}

// restoreInThread replaces tables in the network namespace of the calling thread, which must be a temporary namespace.
func restoreInThread(ctx context.Context, iptables string, lines []string) error {
	cmd := exec.CommandContext(ctx, iptables+"-restore", "--wait")
	cmd.Stdin = strings.NewReader(strings.Join(lines, "\n") + "\n")
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, strings.Join(strings.Fields(string(output)), " "))
	}
	return nil
}

// CheckPublishing returns an error if the host lacks a program or a kernel module that host ports need. It changes nothing.
func (n *Network) CheckPublishing(ctx context.Context) error {
	if err := n.checkPublishing(ctx); err != nil {
		return fmt.Errorf("cannot publish host ports: %w", n.cfg.cniError(err))
	}
	return nil
}

func (n *Network) checkPublishing(ctx context.Context) error {
	if n.cfg.CNIConf != "" {
		lists, err := confLists(n.cfg.CNIConf)
		if err != nil || lists.ports == nil {
			return err
		}
		return n.cfg.checkPlugins(lists.ports)
	}
	for _, subnet := range n.cfg.podSubnets() {
		iptables := iptablesFor(subnet.Addr().AsSlice())
		rules, err := n.nat.listRules(ctx, iptables)
		if errors.Is(err, errNoIptables) {
			return n.requirePortmap()
		}
		if err == nil && !slices.Contains(rules, "-N "+chainPorts) { // the host has not published a port yet
			err = tryPortRules(ctx, iptables, subnet)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// requirePortmap returns an error unless the plugin is installed that publishes ports on a host without iptables.
func (n *Network) requirePortmap() error {
	if _, err := n.exec.FindInPath(pluginPortmap, n.cfg.CNIBin); err != nil {
		return n.cfg.missingPlugin(pluginPortmap)
	}
	return nil
}

// tryPortRules creates the rules of a host port in a temporary network namespace. It returns nil if the process is not permitted to try.
func tryPortRules(ctx context.Context, iptables string, subnet netip.Prefix) error {
	return thread.Isolate(func() error {
		if unix.Unshare(unix.CLONE_NEWNET) != nil {
			return nil
		}
		return restoreInThread(ctx, iptables, samplePortRules(subnet))
	})
}
