package network

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/containernetworking/plugins/pkg/utils"

	"github.com/picketd/picket/internal/sys/hostport"
)

// A host port without a hostIP gets the traffic to every address of the host. A program that listens on a loopback address, such as
// systemd-resolved, must keep its clients. So the pod's chain begins with an exemption for each such listener. Every release removes these
// rules with the chain.

// exemptions are the rules for listeners on loopback addresses, by the pod's chain. A rule lacks its command and its chain.
type exemptions map[ownedChain][]string

// ownedChain is a pod's chain in the NAT table of one address family.
type ownedChain struct{ iptables, name string }

// appliedExemptions remembers what exemptListeners has applied last, so that it runs iptables only after a change.
type appliedExemptions struct {
	mu   sync.Mutex
	last exemptions
}

// exemptionsFor returns the exemptions of one chain.
func exemptionsFor(iptables string, ports []Port, listeners []hostport.Listener) (rules []string) {
	for _, l := range listeners {
		isBeside := func(p Port) bool { return l.RelationTo(p.Protocol, p.HostIP, p.HostPort) == hostport.Beside }
		if address := l.Address.Addr(); iptablesFor(address.AsSlice()) == iptables && slices.ContainsFunc(ports, isBeside) {
			// The rule is written as iptables lists it.
			rules = append(rules, fmt.Sprintf("-d %s/%d -p %s -m %[3]s --dport %d -j RETURN", address, address.BitLen(), l.Protocol, l.Address.Port()))
		}
	}
	slices.Sort(rules)
	return slices.Compact(rules)
}

// exemptListeners updates the exemptions of all pods, because programs start and stop at any time. Set rewritten after a plugin has
// written a pod's chain. Ports that a plugin has published without iptables get no exemptions.
func (n *Network) exemptListeners(ctx context.Context, rewritten bool) {
	n.exempted.mu.Lock()
	defer n.exempted.mu.Unlock()
	wanted, err := n.wantedExemptions()
	if err == nil && !rewritten && maps.EqualFunc(wanted, n.exempted.last, slices.Equal) {
		return
	}
	if err == nil && len(wanted) > 0 {
		err = n.exec.acquireLock(ctx)
	}
	if err == nil {
		err = errors.Join(n.nat.applyExemptions(ctx, "iptables", wanted), n.nat.applyExemptions(ctx, "ip6tables", wanted))
	}
	n.exempted.last = wanted
	if err != nil && ctx.Err() == nil {
		n.exempted.last = nil // the next pass retries
		n.log.Warn("cannot exempt the listeners on loopback addresses from host ports; a pod may get their traffic", "error", err)
	}
}

// wantedExemptions has an entry for each chain of published ports, even if the chain needs no exemption.
func (n *Network) wantedExemptions() (exemptions, error) {
	wanted, readListeners := exemptions{}, sync.OnceValues(hostport.Listeners)
	pods, _ := os.ReadDir(n.namespaces.Path) // missing before the first pod
	for _, pod := range pods {
		ports, _ := n.reservedPorts(pod.Name()) // an unreadable file is reported when its pod uses it
		if len(ports) == 0 {
			continue
		}
		published, _ := n.cachedAttachment(pod.Name(), true) // so is an unreadable record
		if published == nil {
			continue
		}
		result, _ := n.cachedResult(pod.Name())
		if result == nil {
			continue
		}
		listeners, err := readListeners()
		if err != nil {
			return nil, err
		}
		name := utils.MustFormatChainNameWithPrefix(published.Network, pod.Name(), "DN-")
		for _, address := range addressesIn(result) {
			iptables := iptablesFor(net.ParseIP(address))
			wanted[ownedChain{iptables, name}] = exemptionsFor(iptables, ports, listeners)
		}
	}
	return wanted, nil
}

// applyExemptions adds the missing exemptions of one address family, and deletes those whose listener is gone.
func (t *natTable) applyExemptions(ctx context.Context, iptables string, wanted exemptions) error {
	chains := slices.DeleteFunc(slices.Collect(maps.Keys(wanted)), func(c ownedChain) bool { return c.iptables != iptables })
	if len(chains) == 0 {
		return nil
	}
	t.publishing.Lock()
	defer t.publishing.Unlock()
	listing, err := t.listRules(ctx, iptables)
	if errors.Is(err, errNoIptables) {
		return nil
	}
	if err != nil {
		return err
	}
	var lines []string
	for _, chain := range chains {
		if slices.Contains(listing, "-N "+chain.name) {
			lines = append(lines, exemptionChanges(chain.name, wanted[chain], listing)...)
		}
	}
	if err := t.applyRules(ctx, iptables, lines...); err != nil {
		return err
	}
	deleteClientFlows(t.cfg.Log, exemptedUDPPorts(lines), nil)
	return nil
}

var udpExemption = regexp.MustCompile(` -d (\S+)/\d+ -p udp -m udp --dport (\d+) `)

// exemptedUDPPorts returns the UDP addresses in the commands of exemptionChanges. Their clients get another destination.
func exemptedUDPPorts(lines []string) (ports []Port) {
	for _, line := range lines {
		if match := udpExemption.FindStringSubmatch(line); match != nil {
			number, _ := strconv.ParseUint(match[2], 10, 16)
			ports = append(ports, Port{Protocol: "udp", HostIP: match[1], HostPort: int32(number)})
		}
	}
	return ports
}

// exemptionChanges returns the commands after which a chain has exactly the wanted exemptions.
func exemptionChanges(chain string, wanted, listing []string) (lines []string) {
	for _, line := range listing {
		rule, ok := strings.CutPrefix(line, "-A "+chain+" ")
		if ok && strings.HasSuffix(rule, "RETURN") && !slices.Contains(wanted, rule) {
			lines = append(lines, "-D "+chain+" "+rule)
		}
	}
	for _, rule := range wanted {
		if !slices.Contains(listing, "-A "+chain+" "+rule) {
			lines = append(lines, "-I "+chain+" "+rule)
		}
	}
	return lines
}
