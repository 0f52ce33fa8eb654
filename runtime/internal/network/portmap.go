package network

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	cni "github.com/containernetworking/cni/pkg/types/100"
	"github.com/containernetworking/cni/pkg/types/create"
	"github.com/containernetworking/plugins/pkg/utils"

	"github.com/picketd/picket/internal/sys/hostport"
)

// Chains that the host ports of all pods share, also with the plugin portmap.
const (
	chainPorts      = "CNI-HOSTPORT-DNAT"
	chainMark       = "CNI-HOSTPORT-SETMARK"
	chainMasquerade = "CNI-HOSTPORT-MASQ"
	masqueradeMark  = "0x2000/0x2000"
)

// publishPorts forwards host ports to a pod, in place of the rules that the pod had. It takes the input of the plugin portmap and returns its
// output. Without iptables it returns errNeedsPlugin: newer plugins can use nftables.
func (t *natTable) publishPorts(ctx context.Context, podUID string, stdin []byte) ([]byte, error) {
	var conf struct {
		PrevResult    json.RawMessage
		RuntimeConfig struct{ PortMappings []Port }
	}
	if err := json.Unmarshal(stdin, &conf); err != nil {
		return nil, fmt.Errorf("cannot read the ports: %w", err)
	}
	attached, err := create.CreateFromBytes(conf.PrevResult)
	if err != nil {
		return nil, fmt.Errorf("cannot read the pod's addresses: %w", err)
	}
	result, err := cni.NewResultFromResult(attached)
	if err != nil {
		return nil, fmt.Errorf("cannot read the pod's addresses: %w", err)
	}
	t.publishing.Lock()
	defer t.publishing.Unlock()
	for _, a := range result.IPs {
		if err := t.publishTo(ctx, podUID, prefixOf(&a.Address), conf.RuntimeConfig.PortMappings); errors.Is(err, errNoIptables) {
			return nil, errNeedsPlugin
		} else if err != nil {
			return nil, err
		}
	}
	return conf.PrevResult, nil
}

// publishTo forwards host ports to one address of a pod.
func (t *natTable) publishTo(ctx context.Context, podUID string, pod netip.Prefix, ports []Port) error {
	iptables := iptablesFor(pod.Addr().AsSlice())
	rules, err := t.listRules(ctx, iptables)
	if err != nil {
		return err
	}
	chain := t.portsChain(podUID)
	comment := commentMatch(fmt.Sprintf("dnat name: %q id: %q", t.cfg.Bridge+portsSuffix, podUID))
	lines := slices.Concat([]string{":" + chain + " - [0:0]"}, missingSharedRules(rules), deleteJumps(rules, chain))
	listeners, _ := hostport.Listeners() // exemptListeners reports the error
	lines = append(lines, exemptionChanges(chain, exemptionsFor(iptables, ports, listeners), nil)...)
	for _, p := range ports {
		if !slices.Contains([]string{"tcp", "udp", "sctp"}, p.Protocol) || (p.HostIP != "" && net.ParseIP(p.HostIP) == nil) {
			return fmt.Errorf("host port %d has an invalid protocol %q or hostIP %q", p.HostPort, p.Protocol, p.HostIP)
		}
		lines = append(lines, fmt.Sprintf("-A %s -p %s%s -m multiport --dports %d -j %s", chainPorts, p.Protocol, comment, p.HostPort, chain))
		lines = append(lines, portRules(chain, pod, p)...)
	}
	if err := t.applyRules(ctx, iptables, lines...); err != nil || pod.Addr().Is6() {
		return err
	}
	return t.cfg.publishOnLoopback()
}

// publishOnLoopback lets the host's own clients connect to host ports at 127.0.0.1.
func (c Config) publishOnLoopback() error {
	return writeSysctl("ipv4/conf/"+c.Bridge+"/route_localnet", "1")
}

// portRules returns a pod's rules for one port. Clients on the bridge and on loopback are masqueraded, so that replies pass the host.
func portRules(chain string, pod netip.Prefix, p Port) (lines []string) {
	match := fmt.Sprintf("-A %s -p %s --dport %d", chain, p.Protocol, p.HostPort)
	if p.HostIP != "" {
		host := addrOf(net.ParseIP(p.HostIP))
		if host.Is6() != pod.Addr().Is6() {
			return nil
		}
		match += " -d " + host.String()
	}
	lines = append(lines, fmt.Sprintf("%s -s %s -j %s", match, pod.Masked(), chainMark))
	if pod.Addr().Is4() {
		lines = append(lines, match+" -s 127.0.0.1 -j "+chainMark)
	}
	return append(lines, fmt.Sprintf("%s -j DNAT --to-destination %s", match, netip.AddrPortFrom(pod.Addr(), uint16(p.ContainerPort))))
}

// missingSharedRules returns the commands that complete the shared chains.
func missingSharedRules(rules []string) (lines []string) {
	for _, chain := range []string{chainMark, chainMasquerade, chainPorts} {
		if !slices.Contains(rules, "-N "+chain) {
			lines = append(lines, "-N "+chain)
		}
	}
	for _, r := range []struct{ command, chain, match, target string }{
		{"-A", chainMark, commentMatch("CNI portfwd masquerade mark"), "MARK --set-xmark " + masqueradeMark},
		{"-A", chainMasquerade, " -m mark --mark " + masqueradeMark, "MASQUERADE"},
		{"-I", "POSTROUTING", commentMatch("CNI portfwd requiring masquerade"), chainMasquerade}, // before a pod's chain accepts
		{"-A", "PREROUTING", " -m addrtype --dst-type LOCAL", chainPorts},
		{"-A", "OUTPUT", " -m addrtype --dst-type LOCAL", chainPorts},
	} {
		if !slices.ContainsFunc(rules, func(rule string) bool {
			return strings.HasPrefix(rule, "-A "+r.chain+" ") && strings.HasSuffix(rule, " -j "+r.target)
		}) {
			lines = append(lines, r.command+" "+r.chain+r.match+" -j "+r.target)
		}
	}
	return lines
}

// removeSharedChains removes the chains that all host ports share, unless a port is published: another container runtime may use them.
func (t *natTable) removeSharedChains(ctx context.Context) error {
	if v4, v6, err := natRules(ctx); err != nil || strings.Contains(v4+v6, "-A "+chainPorts) {
		return nil //nolint:nilerr // without a listing there are no chains
	}
	if err := t.removeChains(ctx, chainPorts, chainMark, chainMasquerade); !errors.Is(err, errNoIptables) {
		return err
	}
	return nil
}

// unpublishPorts removes the rules of a pod's host ports. Without iptables it returns errNeedsPlugin, if that plugin is installed.
func (t *natTable) unpublishPorts(ctx context.Context, podUID string) error {
	err := t.removeChains(ctx, t.portsChain(podUID))
	if !errors.Is(err, errNoIptables) {
		return err
	}
	if _, err := t.exec.FindInPath(pluginPortmap, t.cfg.CNIBin); err != nil {
		return nil // nothing can have published the ports
	}
	return errNeedsPlugin
}

func (t *natTable) portsChain(podUID string) string {
	return utils.MustFormatChainNameWithPrefix(t.cfg.Bridge+portsSuffix, podUID, "DN-")
}
