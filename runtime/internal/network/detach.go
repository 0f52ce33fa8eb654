package network

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/containernetworking/cni/libcni"
	cni "github.com/containernetworking/cni/pkg/types/100"
	"github.com/containernetworking/plugins/pkg/ip"

	"github.com/picketd/picket/runtime/internal/namespace"
)

// detachPod removes a pod's network. It uses the configuration with which the pod was attached, which libcni has stored. If libcni has
// stored nothing, because the agent was killed in the middle, it uses the current configuration.
func (n *Network) detachPod(ctx context.Context, podUID string) error {
	path := n.namespaces.Paths(podUID).Net
	_, gone := os.Stat(path)
	attachments, err := n.cni.GetCachedAttachments(podUID)
	if err != nil || (len(attachments) == 0 && gone != nil) {
		return err
	}
	if err := n.exec.acquireLock(ctx); err != nil {
		return err
	}
	if err := errors.Join(n.records.remove(podUID, isDamaged), n.backup.restore(podUID)); err != nil {
		return err
	}
	// Read them again: until the lock was taken, plugins of an earlier agent may still have run.
	attachments, err = n.cni.GetCachedAttachments(podUID)
	if err != nil {
		return err
	}
	if namespace.Check(path) != nil {
		path = "" // for the plugins this means that the namespace is gone
	}
	if err := n.unpublishPorts(ctx, podUID, path); err != nil {
		return err
	}
	attachments = slices.DeleteFunc(attachments, func(a *libcni.NetworkAttachment) bool { return strings.HasSuffix(a.Network, portsSuffix) })
	for _, a := range attachments {
		masqueraded := n.masqueradedBy(a)
		if err := n.delAttachment(ctx, a, path); err != nil {
			return err
		}
		if path != "" || len(masqueraded) == 0 {
			continue
		}
		if err := ip.TeardownIPMasqForNetworks(masqueraded, a.Network, a.IfName, podUID); err != nil {
			n.log.Warn("cannot remove the masquerading rules of a pod whose network was lost", "pod", podUID, "error", err)
		}
	}
	if len(attachments) > 0 {
		return nil
	}
	lists, err := n.cniLists(ctx)
	if err == nil {
		err = n.cfg.checkPlugins(lists.attach)
	}
	if err != nil { // the pod was not attached with such a configuration
		n.log.Warn("cannot check for leftovers of a pod's network", "pod", podUID, "error", err)
		return nil
	}
	return n.delNetwork(ctx, lists.attach, &libcni.RuntimeConf{ContainerID: podUID, NetNS: path, IfName: podInterface})
}

func (n *Network) unpublishPorts(ctx context.Context, podUID, path string) error {
	a, err := n.cachedAttachment(podUID, true)
	if err != nil {
		return err
	}
	if a != nil {
		err = n.delAttachment(ctx, a, path)
	} else {
		err = n.unpublishReserved(ctx, podUID, path)
	}
	if err != nil {
		return err
	}
	ports, _ := n.reservedPorts(podUID) // unreadable: the plugins did what they could
	deleteClientFlows(n.log, ports, nil)
	return os.RemoveAll(n.namespaces.Paths(podUID).Ports)
}

// unpublishReserved releases host ports of which libcni has no record, because the agent was killed while it published them.
func (n *Network) unpublishReserved(ctx context.Context, podUID, path string) error {
	ports, err := n.reservedPorts(podUID)
	if err != nil {
		n.log.Warn("cannot read a pod's published ports; their rules may remain", "pod", podUID, "error", err)
	}
	if len(ports) == 0 {
		return nil
	}
	lists, err := n.cniLists(ctx)
	if err != nil { // the pod must not stay until a configuration returns
		n.log.Warn("cannot check for leftovers of a pod's published ports", "pod", podUID, "error", err)
	}
	if lists.ports == nil {
		return nil
	}
	return n.delNetwork(ctx, lists.ports, &libcni.RuntimeConf{
		ContainerID: podUID, NetNS: path, IfName: podInterface, CapabilityArgs: map[string]any{portMappingsArg: ports},
	})
}

func (n *Network) delAttachment(ctx context.Context, a *libcni.NetworkAttachment, path string) error {
	list, err := libcni.NetworkConfFromBytes(a.Config)
	if err != nil {
		return fmt.Errorf("cannot read the cached result of network %s: %w", a.Network, err)
	}
	return n.delNetwork(ctx, list, confOf(a, path))
}

// confOf returns the arguments that the plugins got for a pod. path is the pod's network namespace, "" when that is gone.
func confOf(a *libcni.NetworkAttachment, path string) *libcni.RuntimeConf {
	return &libcni.RuntimeConf{ContainerID: a.ContainerID, NetNS: path, IfName: a.IfName, Args: a.CniArgs, CapabilityArgs: a.CapabilityArgs}
}

// masqueradedBy returns the addresses of an attachment for which the plugin bridge has created rules, in a configuration of the user. The
// plugin removes them only while the pod's network namespace exists.
func (n *Network) masqueradedBy(a *libcni.NetworkAttachment) (addresses []*net.IPNet) {
	var conf struct {
		Plugins []struct {
			Type   string
			IPMasq bool
			IPAM   struct{ DataDir string }
		}
	}
	if json.Unmarshal(a.Config, &conf) != nil || len(conf.Plugins) == 0 {
		return nil
	}
	if p := conf.Plugins[0]; p.Type != "bridge" || !p.IPMasq || p.IPAM.DataDir == n.cfg.Dir { // bridgeCall.del removes those of the built-in network
		return nil
	}
	cached, err := n.resultOf(a)
	if err != nil || cached == nil {
		return nil
	}
	result, err := cni.NewResultFromResult(cached)
	if err != nil {
		return nil
	}
	for _, address := range result.IPs {
		addresses = append(addresses, &address.Address)
	}
	return addresses
}
