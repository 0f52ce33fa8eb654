package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"strings"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/types"
	cni "github.com/containernetworking/cni/pkg/types/100"
	"github.com/containernetworking/plugins/pkg/ip"
	"github.com/containernetworking/plugins/pkg/utils"
)

// restoreRules restores the rules and records of existing pods, removes those rules whose pod is gone, and reports if any were missing.
func (n *Network) restoreRules(ctx context.Context) (missing bool, err error) {
	if !n.mayHaveRules() {
		return false, nil
	}
	if err := n.exec.acquireLock(ctx); err != nil {
		return false, err
	}
	errs := []error{n.restoreRecords(ctx)}
	attachments, err := n.cni.GetCachedAttachments("")
	attachments = slices.DeleteFunc(attachments, func(a *libcni.NetworkAttachment) bool { return !n.links.hasNetNS(a.ContainerID) })
	if err == nil && len(attachments) > 0 {
		err = n.firewall.allowForwarding(ctx)
	}
	if err != nil {
		return false, err
	}
	v4, v6, err := natRules(ctx)
	if errors.Is(err, exec.ErrNotFound) && len(attachments) == 0 {
		return false, nil // a host without these programs has no rules, and no pod needs any
	}
	if err != nil {
		return false, err
	}
	n.proxied.Store(n.cfg.proxiedFamilies(v4 + v6))
	errs = append(errs, n.removeStaleRules(ctx, v4+v6, n.Lock))
	for _, a := range attachments {
		complete, err := n.hasRules(a, v4, v6)
		if err == nil && !complete {
			n.log.Info("the firewall rules of a pod were flushed; restoring them", "pod", a.ContainerID, "network", a.Network)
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
		if !containsPodRules(rules, a.Network, a.ContainerID) {
			return false, nil
		}
	}
	return true, nil
}

// containsPodRules reports whether a list of rules has those of an attachment. With iptables these are the jumps to the pod's chain, which the
// plugins create last, and to those that the published ports of all pods share; with nftables there are comments.
func containsPodRules(rules, network, podUID string) bool {
	if !strings.HasSuffix(network, portsSuffix) {
		return strings.Contains(rules, "-j "+utils.FormatChainName(network, podUID)) || strings.Contains(rules, ", id: "+podUID+`"`)
	}
	shared := strings.Count(rules, "-j CNI-HOSTPORT-DNAT") >= 2 && strings.Contains(rules, "-j CNI-HOSTPORT-MASQ") // PREROUTING and OUTPUT have the first
	return (shared && strings.Contains(rules, "-j "+utils.MustFormatChainNameWithPrefix(network, podUID, "DN-"))) || strings.Contains(rules, ` comment "`+podUID+`"`)
}

// natRules lists the host's IPv4 and IPv6 NAT rules. Without iptables it lists the nftables rules that newer plugins create.
func natRules(ctx context.Context) (v4, v6 string, err error) {
	rules, err := exec.CommandContext(ctx, "iptables", "--wait", "--table", "nat", "--list-rules").Output()
	rules6, err6 := exec.CommandContext(ctx, "ip6tables", "--wait", "--table", "nat", "--list-rules").Output()
	if err == nil || err6 == nil {
		return string(rules), string(rules6), nil
	}
	if _, err := exec.LookPath("nft"); err != nil {
		return "", "", fmt.Errorf("cannot list the NAT rules with iptables or nft: %w", err)
	}
	table := func(family, name string) string { // only the plugins' tables: others may have huge sets
		rules, _ := exec.CommandContext(ctx, "nft", "--terse", "list", "table", family, name).Output() // fails if it was flushed
		return string(rules)
	}
	both := table("inet", "cni_plugins_masquerade")
	return both + table("ip", "cni_hostport"), both + table("ip6", "cni_hostport"), nil
}

// restoreAttachment restores a pod's host port rules if ports is set, and otherwise its masquerade rules.
func (n *Network) restoreAttachment(ctx context.Context, podUID string, ports bool) error {
	defer n.Lock(podUID)()
	attached, err := n.cachedAttachment(podUID, false)
	if attached == nil || err != nil {
		return err
	}
	result, err := n.resultOf(attached)
	if err != nil {
		return err
	}
	if !ports {
		return n.restoreMasquerade(attached, result)
	}
	published, err := n.cachedAttachment(podUID, true)
	if published == nil || err != nil {
		return err
	}
	list, err := libcni.NetworkConfFromBytes(published.Config)
	if err != nil {
		return fmt.Errorf("cannot read the cached result of network %s: %w", published.Network, err)
	}
	path := n.namespaces.Paths(podUID).Net
	ctx, cancel := context.WithTimeout(ctx, cniTimeout)
	defer cancel()
	if _, err := n.cni.AddNetworkList(ctx, list, confOf(published, path)); err != nil {
		return n.cfg.cniError(err)
	}
	reserved, err := n.reservedPorts(podUID)
	deleteClientFlows(n.log, reserved, addressesIn(result))
	return err
}

// restoreMasquerade creates the same rules for a pod as the bridge plugin, which will also remove them.
func (n *Network) restoreMasquerade(a *libcni.NetworkAttachment, result types.Result) error {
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
	deleteSenderFlows(n.log, addressesIn(result))
	return nil
}
