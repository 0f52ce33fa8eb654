package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/types"
	cni "github.com/containernetworking/cni/pkg/types/100"
	"github.com/containernetworking/plugins/pkg/ip"
	"github.com/containernetworking/plugins/pkg/utils"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/runtime/internal/namespace"
)

// KeepRules restores the built-in network's firewall rules when another program has flushed them, as firewalld, nftables.service and
// netfilter-persistent do when they are reloaded. It notices changes by nftables (and iptables-nft) within Config.Pulse, and those by
// iptables-legacy every 30 pulses.
func (n *Network) KeepRules(ctx context.Context) {
	tick := time.NewTicker(n.cfg.Pulse)
	defer tick.Stop()
	var (
		seen            string
		looked, flushed time.Time
	)
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		now := rulesGeneration()
		underWay := time.Since(flushed) < 3*n.cfg.Pulse // a firewall that restarts flushes the rules twice
		if now == seen && !underWay && time.Since(looked) < 30*n.cfg.Pulse {
			continue
		}
		missing, err := n.restoreRules(ctx)
		if err != nil && ctx.Err() == nil {
			n.log.Warn("pods may be without a network: cannot make the host's rules for them anew", "error", err)
		}
		if missing {
			flushed = time.Now()
		}
		refused := ""
		if err := n.cfg.CheckForwarding(ctx); err != nil {
			refused = err.Error()
		}
		n.refused.Store(refused)
		seen, looked = now, time.Now()
	}
}

// rulesGeneration returns a value that is different after each change of the host's nftables rules.
func rulesGeneration() string {
	request := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_GETGEN, 0)
	request.AddData(&nl.Nfgenmsg{})
	answer, err := request.Execute(unix.NETLINK_NETFILTER, 0)
	if err != nil || len(answer) == 0 || len(answer[0]) < nl.SizeofNfgenmsg {
		return "" // a kernel without nftables
	}
	attributes, _ := nl.ParseRouteAttr(answer[0][nl.SizeofNfgenmsg:])
	for _, a := range attributes { // the others tell which thread asks
		if a.Attr.Type == unix.NFTA_GEN_ID {
			return string(a.Value)
		}
	}
	return ""
}

// restoreRules restores the rules that pods need, and reports whether any were missing.
func (n *Network) restoreRules(ctx context.Context) (missing bool, err error) {
	attachments, err := n.cni.GetCachedAttachments("")
	attachments = slices.DeleteFunc(attachments, func(a *libcni.NetworkAttachment) bool {
		path := n.namespaces.Paths(a.ContainerID).Net
		return namespace.Check(path) != nil // from before a reboot
	})
	if err != nil || len(attachments) == 0 || n.cfg.CNIConf != "" {
		return false, err
	}
	if err := errors.Join(n.exec.take(ctx), n.allowForwarding(ctx)); err != nil {
		return false, err
	}
	v4, v6, err := natRules(ctx)
	if err != nil {
		return false, err
	}
	var errs []error
	for _, a := range attachments {
		complete, err := n.hasRules(a, v4, v6)
		if err == nil && !complete {
			n.log.Info("the host's rules for a pod were flushed: making them anew", "pod", a.ContainerID, "network", a.Network)
			err = n.restoreAttachment(ctx, a.ContainerID, strings.HasSuffix(a.Network, portsSuffix))
			missing = missing || err == nil
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("pod %s: %w", a.ContainerID, err))
		}
	}
	return missing, errors.Join(errs...)
}

// hasRules reports whether the plugins' rules for an attachment are there, for each address of the pod.
func (n *Network) hasRules(a *libcni.NetworkAttachment, v4, v6 string) (bool, error) {
	result, err := n.resultOf(a)
	if result == nil || err != nil { // nil: the pod has just been removed
		return true, err
	}
	for _, address := range addressesIn(result) {
		rules := v4
		if strings.Contains(address, ":") {
			rules = v6
		}
		if !complete(rules, a.Network, a.ContainerID) {
			return false, nil
		}
	}
	return true, nil
}

// complete reports whether a list of rules has those of an attachment. With iptables these are the jumps to the pod's chain, which the
// plugins create last, and to those that the published ports of all pods share; with nftables there are comments.
func complete(rules, network, podUID string) bool {
	if !strings.HasSuffix(network, portsSuffix) {
		return strings.Contains(rules, "-j "+utils.FormatChainName(network, podUID)) || strings.Contains(rules, ", id: "+podUID+`"`)
	}
	shared := strings.Count(rules, "-j CNI-HOSTPORT-DNAT") >= 2 && strings.Contains(rules, "-j CNI-HOSTPORT-MASQ") // PREROUTING and OUTPUT have the first
	return shared && strings.Contains(rules, "-j "+utils.MustFormatChainNameWithPrefix(network, podUID, "DN-")) || strings.Contains(rules, ` comment "`+podUID+`"`)
}

// natRules lists the host's NAT rules for IPv4 and IPv6, which include those of the plugins. Newer plugins use nftables where there is no
// iptables.
func natRules(ctx context.Context) (v4, v6 string, err error) {
	rules, err := exec.CommandContext(ctx, "iptables", "--wait", "--table", "nat", "--list-rules").Output()
	rules6, err6 := exec.CommandContext(ctx, "ip6tables", "--wait", "--table", "nat", "--list-rules").Output()
	if err == nil || err6 == nil {
		return string(rules), string(rules6), nil
	}
	var tables [3]string
	for i, family := range []string{"inet", "ip", "ip6"} { // inet is for both
		rules, err := exec.CommandContext(ctx, "nft", "list", "ruleset", family).Output()
		if err != nil {
			return "", "", fmt.Errorf("neither iptables nor nft lists them: %w", err)
		}
		tables[i] = string(rules)
	}
	return tables[0] + tables[1], tables[0] + tables[2], nil
}

// restoreAttachment restores the rules that the plugins made for a pod: with ports those of its published ports, else those that masquerade
// it.
func (n *Network) restoreAttachment(ctx context.Context, podUID string, ports bool) error {
	defer n.Lock(podUID)()
	attached, err := n.attachment(podUID, false)
	if attached == nil || err != nil {
		return err
	}
	result, err := n.resultOf(attached)
	if err != nil {
		return err
	}
	if !ports {
		return n.masquerade(attached, result)
	}
	published, err := n.attachment(podUID, true)
	if published == nil || err != nil {
		return err
	}
	list, err := libcni.NetworkConfFromBytes(published.Config)
	if err != nil {
		return fmt.Errorf("cannot read what is remembered of network %s: %w", published.Network, err)
	}
	path := n.namespaces.Paths(podUID).Net
	ctx, cancel := context.WithTimeout(ctx, cniTimeout)
	defer cancel()
	if _, err := n.cni.AddNetworkList(ctx, list, confOf(published, path)); err != nil {
		return n.cniError(err)
	}
	noted, err := n.reservedPorts(podUID)
	n.deleteClientFlows(noted, addressesIn(result))
	return err
}

// masquerade creates the same rules for a pod as the bridge plugin, which will also remove them.
func (n *Network) masquerade(a *libcni.NetworkAttachment, result types.Result) error {
	converted, err := cni.NewResultFromResult(result)
	if err != nil {
		return err
	}
	var addresses []*net.IPNet
	for _, ip := range converted.IPs {
		addresses = append(addresses, &ip.Address)
	}
	if err := ip.SetupIPMasqForNetworks(nil, addresses, a.Network, a.IfName, a.ContainerID); err != nil {
		return err
	}
	n.deleteSenderFlows(addressesIn(result))
	return nil
}
