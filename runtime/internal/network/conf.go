package network

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/invoke"
	"github.com/containernetworking/cni/pkg/types"

	"github.com/picketd/picket/runtime/internal/textfile"
)

// cniVersions are the CNI versions that the built-in network's configuration can have, the best one first. Plugins from 1.0 (2021) on
// support the first; those of Ubuntu 22.04 do not.
var cniVersions = []string{"1.0.0", "0.4.0", "0.3.1"}

const (
	// portsSuffix distinguishes the name of the second list from the first: libcni stores its records by name.
	portsSuffix = "-ports"

	pluginPortmap   = "portmap"
	portMappingsArg = "portMappings"
)

// cniLists is the configuration of a pod network in two parts: attach gives the pod its interface and address, ports publishes its ports
// on the host, which can wait until another pod has released them. ports is nil when attach publishes the ports too.
type cniLists struct {
	attach, ports *libcni.NetworkConfigList
}

// cniLists reads the network's configuration, or makes the built-in one.
func (n *Network) cniLists(ctx context.Context) (cniLists, error) {
	if n.cfg.CNIConf != "" {
		return confLists(n.cfg.CNIConf)
	}
	subnets, err := n.cfg.subnetsFor(n.cfg.ranges())
	if err != nil {
		return cniLists{}, err
	}
	return n.builtinLists(ctx, subnets)
}

// listsToAttach returns the configuration with which a pod is attached. link is its interface, if it is on the bridge already.
func (n *Network) listsToAttach(ctx context.Context, link *podLink) (cniLists, error) {
	if n.cfg.CNIConf != "" {
		return n.cniLists(ctx)
	}
	subnets, err := n.cfg.subnetsToAttach(link)
	if err == nil {
		err = n.syncForwarding(subnets...)
	}
	if err != nil {
		return cniLists{}, err
	}
	return n.builtinLists(ctx, subnets)
}

func (n *Network) builtinLists(ctx context.Context, subnets []netip.Prefix) (cniLists, error) {
	var ranges [][]map[string]string // a pod gets an address from each
	var routes []map[string]string
	for _, subnet := range subnets {
		everywhere := "0.0.0.0/0"
		if subnet.Addr().Is6() {
			everywhere = "::/0"
		}
		ranges = append(ranges, []map[string]string{{"subnet": subnet.String()}})
		routes = append(routes, map[string]string{"dst": everywhere})
	}
	bridge := map[string]any{
		"type": "bridge", "bridge": n.cfg.Bridge, "isGateway": true, "ipMasq": true, "hairpinMode": true,
		"ipam": map[string]any{"type": "host-local", "dataDir": n.cfg.Dir, "ranges": ranges, "routes": routes},
	}
	lists, version, err := cniLists{}, n.commonVersion(ctx, "bridge", "host-local", pluginPortmap), error(nil)
	lists.attach, err = newList(n.cfg.Bridge, version, bridge)
	if err != nil {
		return cniLists{}, err
	}
	lists.ports, err = newList(n.cfg.Bridge+portsSuffix, version, defaultPortmap())
	return lists, err
}

// commonVersion returns the best CNI version that all of these plugins support, and asks them only once. An earlier release runs them
// with the stored configuration to remove a pod. An error of a plugin, or a missing one, is not reported here but when the plugin is used.
func (n *Network) commonVersion(ctx context.Context, plugins ...string) string {
	n.versionMu.Lock()
	defer n.versionMu.Unlock()
	if n.version != "" {
		return n.version
	}
	ctx, cancel := context.WithTimeout(ctx, cniTimeout)
	defer cancel()
	common := slices.Clone(cniVersions)
	for _, plugin := range plugins {
		info, err := n.cni.GetVersionInfo(ctx, plugin)
		if err != nil {
			return cniVersions[0]
		}
		common = slices.DeleteFunc(common, func(version string) bool { return !slices.Contains(info.SupportedVersions(), version) })
	}
	if len(common) == 0 {
		return cniVersions[0]
	}
	n.version = common[0]
	return n.version
}

func defaultPortmap() map[string]any {
	return map[string]any{"type": pluginPortmap, "capabilities": map[string]bool{portMappingsArg: true}}
}

func newList(name, version string, plugins ...any) (*libcni.NetworkConfigList, error) {
	encoded, err := json.Marshal(map[string]any{"cniVersion": version, "name": name, "plugins": plugins})
	if err != nil {
		return nil, fmt.Errorf("cannot encode a network configuration: %w", err)
	}
	return libcni.NetworkConfFromBytes(encoded)
}

// confLists reads a configuration file, or the first one in a directory, as a kubelet's runtime does. The plugin portmap is moved to a
// list of its own, to run later. If no plugin publishes ports, portmap is added.
func confLists(path string) (cniLists, error) {
	list, err := readConf(path)
	if err != nil {
		return cniLists{}, fmt.Errorf("cannot read the network configuration runtime.cniConf: %w", err)
	}
	var attach, ports []any
	published := false
	for _, p := range list.Plugins {
		if p.Network.Type == pluginPortmap {
			ports = append(ports, json.RawMessage(p.Bytes))
			continue
		}
		attach = append(attach, json.RawMessage(p.Bytes))
		published = published || p.Network.Capabilities[portMappingsArg]
	}
	if len(attach) == 0 {
		return cniLists{}, fmt.Errorf("network configuration %s has no plugin that creates an interface", path)
	}
	if len(ports) == 0 && !published {
		ports = []any{defaultPortmap()}
	}
	var lists cniLists
	lists.attach, err = newList(list.Name, list.CNIVersion, attach...)
	if err != nil {
		return cniLists{}, err
	}
	if len(ports) > 0 {
		lists.ports, err = newList(list.Name+portsSuffix, list.CNIVersion, ports...)
	}
	return lists, err
}

// CheckCNIConf returns an error if CNIConf cannot be used.
func (c Config) CheckCNIConf() error {
	if c.CNIConf == "" {
		return nil
	}
	_, err := confLists(c.CNIConf)
	return err
}

func readConf(path string) (*libcni.NetworkConfigList, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		files, err := libcni.ConfFiles(path, []string{".conflist", ".conf", ".json"})
		if err != nil {
			return nil, err
		}
		if len(files) == 0 {
			return nil, fmt.Errorf("directory %s has no *.conflist, *.conf or *.json", path)
		}
		path = slices.Min(files)
	}
	if err := textfile.Check(path); err != nil {
		return nil, err
	}
	if filepath.Ext(path) == ".conflist" {
		list, err := libcni.NetworkConfFromFile(path)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		return list, nil
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	plugin, err := libcni.NetworkPluginConfFromBytes(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return newList(plugin.Network.Name, plugin.Network.CNIVersion, json.RawMessage(plugin.Bytes))
}

// withPrevResult adds the result of the list that ran before to a list's configuration: libcni passes results on only within a list.
func withPrevResult(list *libcni.NetworkConfigList, before types.Result) (*libcni.NetworkConfigList, error) {
	var plugins []any
	for _, p := range list.Plugins {
		with, err := libcni.InjectConf(p, map[string]any{"prevResult": before})
		if err != nil {
			return nil, fmt.Errorf("cannot pass the network result to the next plugin: %w", err)
		}
		plugins = append(plugins, json.RawMessage(with.Bytes))
	}
	return newList(list.Name, list.CNIVersion, plugins...)
}

// checkPlugins returns an error with installation instructions if a plugin of the list is missing.
func (c Config) checkPlugins(list *libcni.NetworkConfigList) error {
	if strings.TrimSuffix(list.Name, portsSuffix) == c.Bridge {
		return nil // built in
	}
	for _, p := range list.Plugins {
		for _, plugin := range []string{p.Network.Type, p.Network.IPAM.Type} {
			if plugin == "" {
				continue
			}
			if _, err := invoke.FindInPath(plugin, c.CNIBin); err != nil {
				return c.missingPlugin(plugin)
			}
		}
	}
	return nil
}

func (c Config) missingPlugin(plugin string) error {
	err := fmt.Errorf("CNI plugin %s is not in runtime.cniBin (%s): install the package containernetworking-plugins, or unpack a release of "+
		"github.com/containernetworking/plugins into one of these directories", plugin, strings.Join(c.CNIBin, ", "))
	if c.CNIConf == "" {
		return fmt.Errorf("a hostPort needs iptables (install the package iptables; on RHEL iptables-nft) or a plugin of version 1.6 or later, and %w", err)
	}
	return fmt.Errorf("%w; if a DaemonSet installs this plugin, check its pod on this host instead", err)
}

// cniError adds a remedy to the plugins' most common errors.
func (c Config) cniError(err error) error {
	switch text := err.Error(); {
	case strings.Contains(text, "no IP addresses available"):
		return fmt.Errorf("the pod network has no free addresses (%s %s): %w", c.subnetSource(), strings.Trim(fmt.Sprint(c.podSubnets()), "[]"), err)
	case strings.Contains(text, "already has an IP address different from"):
		return fmt.Errorf("the pod network's bridge keeps the address of an earlier configuration until the host reboots: %w", err)
	case strings.Contains(text, "failed to locate iptables"), strings.Contains(text, `"iptables": executable file not found`):
		return fmt.Errorf("iptables is not in picketd's PATH (install the package iptables, even if the host uses nftables; on RHEL, iptables-nft): %w", err)
	case strings.Contains(text, noKernelModule):
		return fmt.Errorf("%s: %w", missingModules, err)
	case strings.Contains(text, noLegacyTables):
		return fmt.Errorf("this kernel does not support legacy iptables: run update-alternatives --set iptables /usr/sbin/iptables-nft, and the same "+
			"for ip6tables: %w", err)
	}
	var failed *types.Error
	if errors.As(err, &failed) && failed.Details != "" {
		return fmt.Errorf("%w (%s)", err, failed.Details)
	}
	return err
}
