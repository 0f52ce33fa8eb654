package network

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/vishvananda/netlink"
)

// Uninstall removes the copies of records, the built-in network's bridge, and the rules that allowForwarding has added.
func (n *Network) Uninstall(ctx context.Context) error {
	if err := os.RemoveAll(string(n.backup.copies)); err != nil || n.cfg.CNIConf != "" {
		return err
	}
	for _, iptables := range n.cfg.iptablesCommands() {
		for _, rule := range n.cfg.forwardRules() {
			// It fails when there is no such rule any more.
			for exec.CommandContext(ctx, iptables, append([]string{"--wait", "--delete"}, rule...)...).Run() == nil {
			}
		}
	}
	bridge, err := netlink.LinkByName(n.cfg.Bridge)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		return nil
	}
	if err == nil {
		err = netlink.LinkDel(bridge)
	}
	if err != nil {
		return fmt.Errorf("cannot remove the pods' bridge %s: %w", n.cfg.Bridge, err)
	}
	return nil
}

// forwardRules returns the arguments of iptables for the rules that let the host forward the pods' packets.
func (c Config) forwardRules() [][]string {
	return [][]string{
		strings.Fields("FORWARD -i " + c.Bridge + " -j ACCEPT"),
		strings.Fields("FORWARD -o " + c.Bridge + " -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT"),
	}
}
