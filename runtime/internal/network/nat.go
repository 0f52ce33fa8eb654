package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"

	cni "github.com/containernetworking/cni/pkg/types/100"
	"github.com/containernetworking/plugins/pkg/ip"
	"github.com/containernetworking/plugins/pkg/utils"
)

// natTable changes the built-in network's NAT rules with iptables. They are the rules of the plugins bridge and portmap, but one process
// changes all of a pod's rules for an address family.
type natTable struct {
	cfg  Config
	exec *cniExec
	// publishing is held while the chains that all host ports share are listed and completed.
	publishing sync.Mutex
}

// addMasquerade creates the masquerade rules of a pod. If that fails, as without iptables, it falls back to the plugin's library.
func (t *natTable) addMasquerade(ctx context.Context, podUID string, addresses []*cni.IPConfig) error {
	chain, comment := t.masqueradeChain(podUID)
	var subnets []*net.IPNet
	done := true
	for _, a := range addresses {
		subnets = append(subnets, &a.Address)
		multicast := "224.0.0.0/4"
		if a.Address.IP.To4() == nil {
			multicast = "ff00::/8"
		}
		done = done && t.applyRules(ctx, iptablesFor(a.Address.IP), ":"+chain+" - [0:0]",
			"-A "+chain+" -d "+a.Address.String()+comment+" -j ACCEPT",
			"-A "+chain+" ! -d "+multicast+comment+" -j MASQUERADE",
			"-A POSTROUTING -s "+a.Address.IP.String()+comment+" -j "+chain) == nil
	}
	if done {
		return nil
	}
	return ip.SetupIPMasqForNetworks(nil, subnets, t.cfg.Bridge, podInterface, podUID)
}

// removeMasquerade removes the rules that masquerade a pod. If the pod's addresses are known and right, it need not list the table.
func (t *natTable) removeMasquerade(ctx context.Context, podUID string, addresses []net.IP) error {
	chain, comment := t.masqueradeChain(podUID)
	done := len(addresses) >= len(t.cfg.podSubnets())
	for _, a := range addresses {
		done = done && t.applyRules(ctx, iptablesFor(a), "-D POSTROUTING -s "+a.String()+comment+" -j "+chain, "-F "+chain, "-X "+chain) == nil
	}
	if done {
		return nil
	}
	if err := t.removeChains(ctx, chain); err != nil && !errors.Is(err, errNoIptables) {
		return err
	}
	return ip.TeardownIPMasqForNetworks(nil, t.cfg.Bridge, podInterface, podUID) // finds rules of nftables by the pod's uid
}

// masqueradeChain returns the name of the pod's chain, and the match that adds the plugins' comment to a rule.
func (t *natTable) masqueradeChain(podUID string) (name, comment string) {
	return utils.FormatChainName(t.cfg.Bridge, podUID), commentMatch(utils.FormatComment(t.cfg.Bridge, podUID))
}

func commentMatch(text string) string {
	return ` -m comment --comment "` + strings.ReplaceAll(text, `"`, `\"`) + `"`
}

// errNoIptables means that the host has no iptables that works with its kernel.
var errNoIptables = errors.New("iptables is not usable")

// removeChains removes chains with every rule that jumps to them, in both address families.
func (t *natTable) removeChains(ctx context.Context, chains ...string) error {
	result := errNoIptables
	for _, iptables := range []string{"iptables", "ip6tables"} { // podCIDR may have changed since the chains were created
		rules, err := t.listRules(ctx, iptables)
		if errors.Is(err, errNoIptables) || (err != nil && !slices.Contains(t.cfg.iptablesCommands(), iptables)) {
			continue
		}
		if err != nil {
			return err
		}
		var lines []string
		for _, chain := range chains {
			if slices.Contains(rules, "-N "+chain) {
				lines = append(append(lines, deleteJumps(rules, chain)...), "-F "+chain, "-X "+chain)
			}
		}
		if err := t.applyRules(ctx, iptables, lines...); err != nil {
			return err
		}
		result = nil
	}
	return result
}

// deleteJumps returns the commands that delete the rules that jump to a chain.
func deleteJumps(rules []string, chain string) (lines []string) {
	for _, rule := range rules {
		if strings.HasSuffix(rule, " -j "+chain) {
			lines = append(lines, "-D"+strings.TrimPrefix(rule, "-A"))
		}
	}
	return lines
}

// podsIn returns the pods of the built-in network that a listing of iptables has rules for.
func (t *natTable) podsIn(rules string) (uids []string) {
	comment := regexp.MustCompile(`name: \\"` + regexp.QuoteMeta(t.cfg.Bridge) + `(?:` + portsSuffix + `)?\\" id: \\"([^\\]+)\\"`)
	for _, match := range comment.FindAllStringSubmatch(rules, -1) {
		uids = append(uids, match[1])
	}
	slices.Sort(uids)
	return slices.Compact(uids)
}

func (t *natTable) removePod(ctx context.Context, podUID string) error {
	chain, _ := t.masqueradeChain(podUID)
	return t.removeChains(ctx, chain, t.portsChain(podUID))
}

// listRules returns the table's chains and rules, one in each line.
func (t *natTable) listRules(ctx context.Context, iptables string) ([]string, error) {
	output, err := t.exec.run(ctx, nil, os.Environ(), iptables, "--wait", "--table", "nat", "--list-rules")
	if isIptablesUnusable(err) {
		return nil, fmt.Errorf("%w: %w", errNoIptables, err)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot list the NAT rules with %s: %w", iptables, err)
	}
	return strings.Split(string(output), "\n"), nil
}

func (t *natTable) applyRules(ctx context.Context, iptables string, lines ...string) error {
	if len(lines) == 0 {
		return nil
	}
	if err := t.exec.applyRules(ctx, iptables, "nat", lines...); err != nil {
		return fmt.Errorf("cannot change the NAT rules with %s-restore: %w", iptables, err)
	}
	return nil
}

func iptablesFor(address net.IP) string {
	if address.To4() == nil {
		return "ip6tables"
	}
	return "iptables"
}

// applyRules applies all lines to an iptables table atomically.
func (e *cniExec) applyRules(ctx context.Context, iptables, table string, lines ...string) error {
	input := "*" + table + "\n" + strings.Join(lines, "\n") + "\nCOMMIT\n"
	_, err := e.run(ctx, []byte(input), os.Environ(), iptables+"-restore", "--noflush", "--wait")
	return err
}

// isIptablesUnusable reports whether an error of iptables means that it is not installed, or is not made for this kernel.
func isIptablesUnusable(err error) bool {
	return errors.Is(err, exec.ErrNotFound) || (err != nil && strings.Contains(err.Error(), noLegacyTables))
}
