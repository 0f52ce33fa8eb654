package network

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	cni "github.com/containernetworking/cni/pkg/types/100"
	"github.com/containernetworking/plugins/pkg/ip"
	"github.com/containernetworking/plugins/pkg/ipam"
	"github.com/containernetworking/plugins/plugins/ipam/host-local/backend/allocator"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/internal/sys/thread"
)

// portPollInterval is the time between two checks whether the bridge forwards a new pod's packets.
const portPollInterval = time.Millisecond

// The names of picket's interfaces begin with these prefixes, by which the files in configs/network keep network managers away from them.
const (
	linkPrefix = "picket"
	portPrefix = "vethpk"
)

// isOwnLink reports whether an interface was created by a picketd.
func isOwnLink(name string) bool {
	return strings.HasPrefix(name, linkPrefix) || strings.HasPrefix(name, portPrefix)
}

// plugins runs CNI plugins. For the built-in network it does the work of the plugins bridge, host-local and portmap itself: not every
// distribution has them, their dozens of processes take six times as much processor time, and portmap reads all tracked connections into
// memory. Addresses, interfaces, rules and records are the same as theirs, so every release removes what another one made.
type plugins struct {
	*cniExec
	network *Network
}

// FindInPath is called by libcni. It returns the bare name of a plugin that is not installed, which matters only if it has to be run.
func (p plugins) FindInPath(plugin string, dirs []string) (string, error) {
	if path, err := p.cniExec.FindInPath(plugin, dirs); err == nil {
		return filepath.Abs(path)
	}
	return filepath.Base(plugin), nil
}

// ExecPlugin is called by libcni.
func (p plugins) ExecPlugin(ctx context.Context, plugin string, stdin []byte, environ []string) ([]byte, error) {
	if _, err := p.lockFile(); err != nil {
		return nil, err
	}
	env := map[string]string{}
	for _, e := range environ {
		name, value, _ := strings.Cut(e, "=")
		env[name] = value
	}
	output, err := p.network.execBuiltin(ctx, stdin, env)
	switch {
	case !errors.Is(err, errNeedsPlugin):
		return output, err
	case !filepath.IsAbs(plugin):
		return nil, p.network.cfg.missingPlugin(plugin)
	}
	output, err = p.cniExec.ExecPlugin(ctx, plugin, stdin, environ)
	if err != nil && env["CNI_COMMAND"] == "DEL" && strings.Contains(err.Error(), "neither iptables nor ip6tables") {
		p.network.log.Warn("iptables is not available, so a pod's host port rules may remain", "pod", env["CNI_CONTAINERID"])
		return nil, nil // portmap has usually failed to add them for the same reason; the pod must not stay for that
	}
	return output, err
}

// errNeedsPlugin means that a call requires the plugin's executable.
var errNeedsPlugin = errors.New("not built in")

// execBuiltin handles a plugin call for the built-in network, the only network that keeps its addresses in Config.Dir.
func (n *Network) execBuiltin(ctx context.Context, stdin []byte, env map[string]string) ([]byte, error) {
	var conf struct {
		Name, Type, Bridge string
		IPAM               struct{ DataDir string }
	}
	command, podUID := env["CNI_COMMAND"], env["CNI_CONTAINERID"]
	switch {
	case json.Unmarshal(stdin, &conf) != nil || (command != "ADD" && command != "DEL"):
		return nil, errNeedsPlugin
	case conf.Type == pluginPortmap && conf.Name == n.cfg.Bridge+portsSuffix && command == "ADD" && n.cfg.CNIConf == "":
		return n.nat.publishPorts(ctx, podUID, stdin)
	case conf.Type == pluginPortmap && conf.Name == n.cfg.Bridge+portsSuffix && command == "DEL":
		return nil, n.nat.unpublishPorts(ctx, podUID)
	case conf.Bridge == "" || conf.IPAM.DataDir != n.cfg.Dir:
		return nil, errNeedsPlugin
	}
	ranges, version, err := allocator.LoadIPAMConfig(stdin, env["CNI_ARGS"])
	if err != nil {
		return nil, fmt.Errorf("cannot read the network's addresses: %w", err)
	}
	call := &bridgeCall{
		Network: n, podUID: podUID, netns: env["CNI_NETNS"], cniVersion: version, bridge: conf.Bridge, addresses: addressFiles{ranges, n.links},
	}
	if command == "DEL" {
		return nil, call.del(ctx)
	}
	return call.add(ctx)
}

// bridgeCall is a call of the plugin bridge for the built-in network.
type bridgeCall struct {
	*Network
	podUID, netns      string
	cniVersion, bridge string
	addresses          addressFiles
}

// add gives the pod addresses and an interface, and returns the plugin's output. A pod that has them keeps them.
func (c *bridgeCall) add(ctx context.Context) ([]byte, error) {
	links, err := c.links.listFor(c.podUID)
	if err != nil {
		return nil, err
	}
	link := links[c.podUID]
	result := &cni.Result{CNIVersion: cni.ImplementedSpecVersion, Routes: c.addresses.Routes, IPs: c.addresses.inUse(link)}
	if result.IPs != nil {
		err = c.adoptInterface(link, result)
	} else {
		err = c.createInterface(result)
	}
	if err == nil {
		err = errors.Join(c.forwardOnBridge(result.IPs), c.nat.addMasquerade(ctx, c.podUID, result.IPs), awaitPort(ctx, result.Interfaces[1].Name))
	}
	if err != nil {
		return nil, err
	}
	inVersion, err := result.GetAsVersion(c.cniVersion)
	if err != nil {
		return nil, fmt.Errorf("cannot convert a network result: %w", err)
	}
	return json.Marshal(inVersion)
}

// forwardOnBridge turns forwarding on for a bridge that did not exist yet when listsToAttach did so for the host.
func (c *bridgeCall) forwardOnBridge(addresses []*cni.IPConfig) error {
	for _, a := range addresses {
		family := ipv4
		if a.Address.IP.To4() == nil {
			family = ipv6
		}
		if readSysctl(family.linkSwitch(c.bridge)) != "1" {
			return c.syncForwarding()
		}
	}
	return nil
}

// createInterface reserves addresses, and gives the pod a new interface with them.
func (c *bridgeCall) createInterface(result *cni.Result) (err error) {
	c.gateways.attaching.RLock()
	defer c.gateways.attaching.RUnlock()
	result.IPs, err = c.addresses.reserve(c.podUID)
	if err != nil {
		return err
	}
	for _, a := range result.IPs {
		if err := c.gateways.claim(prefixOf(&a.Address).Masked()); err != nil {
			return err
		}
	}
	bridge, err := ensureBridge(c.bridge, result.IPs)
	if err != nil {
		return err
	}
	var port string
	if err := c.mtu.sync(func(mtu int) (err error) { port, err = c.createVeth(bridge, mtu); return err }); err != nil {
		return fmt.Errorf("cannot connect the pod to bridge %s: %w", c.bridge, err)
	}
	c.setInterfaces(result, port)
	return thread.InNetwork(c.netns, func() error {
		setLinkSysctl("ipv6", podInterface, "accept_dad", "0") // the addresses are unique, so the pod can use them at once
		setLinkSysctl("ipv4", podInterface, "arp_notify", "1")
		return ipam.ConfigureIface(podInterface, result)
	})
}

// adoptInterface keeps the interface of a pod whose record is lost. It completes the interface, in case an agent was killed while it created it.
func (c *bridgeCall) adoptInterface(link podLink, result *cni.Result) error {
	c.setInterfaces(result, link.port.Attrs().Name)
	if err := c.addresses.withStore(c.addresses.reconcileStore); err != nil {
		return err
	}
	return thread.InNetwork(c.netns, func() error {
		eth, err := netlink.LinkByName(podInterface)
		if err != nil {
			return err
		}
		errs := []error{netlink.LinkSetUp(eth)}
		for _, a := range result.IPs {
			if err := netlink.RouteAdd(&netlink.Route{LinkIndex: eth.Attrs().Index, Gw: a.Gateway}); !errors.Is(err, unix.EEXIST) {
				errs = append(errs, err)
			}
		}
		return errors.Join(errs...)
	})
}

func (c *bridgeCall) setInterfaces(result *cni.Result, port string) {
	result.Interfaces = []*cni.Interface{{Name: c.bridge}, {Name: port}, {Name: podInterface, Sandbox: c.netns}}
	for _, address := range result.IPs {
		address.Interface = new(2)
	}
}

// createVeth creates a pair of interfaces, one in the pod and one on the bridge, and returns the name of the latter.
func (c *bridgeCall) createVeth(bridge netlink.Link, mtu int) (string, error) {
	netns, err := os.Open(c.netns)
	if err != nil {
		return "", err
	}
	defer netns.Close()
	port := &netlink.Veth{LinkAttrs: netlink.NewLinkAttrs(), PeerName: podInterface, PeerNamespace: netlink.NsFd(netns.Fd())}
	port.MasterIndex, port.Flags, port.MTU = bridge.Attrs().Index, net.FlagUp, mtu
	port.Name = fmt.Sprintf("%s%08x", portPrefix, rand.Uint32())
	if err := netlink.LinkAdd(port); err != nil {
		return "", err
	}
	setLinkSysctl("ipv6", port.Name, "accept_ra", "0")   // the host must not accept routes from a pod
	return port.Name, netlink.LinkSetHairpin(port, true) // a pod may use its own published ports
}

// setLinkSysctl sets a sysctl of an interface in the thread's network namespace. The settings are optional, so errors are ignored.
func setLinkSysctl(family, link, name, value string) {
	_ = os.WriteFile("/proc/sys/net/"+family+"/conf/"+link+"/"+name, []byte(value), 0)
}

// awaitPort waits until the pod's bridge port is up.
func awaitPort(ctx context.Context, name string) error {
	for {
		port, err := netlink.LinkByName(name)
		if err != nil || port.Attrs().OperState == netlink.OperUp {
			return err
		}
		if !chans.Sleep(ctx, portPollInterval) {
			return fmt.Errorf("bridge port %s is still %s: %w", name, port.Attrs().OperState, ctx.Err())
		}
	}
}

// del undoes a complete or partial add, including one by the plugin. It needs neither the network namespace nor a record.
func (c *bridgeCall) del(ctx context.Context) error {
	reserved, err := c.addresses.reservedFor(c.podUID)
	if err != nil {
		return err
	}
	if _, err := net.InterfaceByName(c.bridge); err == nil { // else the host was booted since
		if err := c.nat.removeMasquerade(ctx, c.podUID, reserved); err != nil {
			return err
		}
	}
	if c.netns != "" { // deleting the pod's interface also deletes the bridge port
		if err := thread.InNetwork(c.netns, func() error { return ip.DelLinkByName(podInterface) }); err != nil && !errors.Is(err, ip.ErrLinkNotFound) {
			return err
		}
	}
	return c.addresses.release(c.podUID)
}

// ensureBridge creates the bridge, or completes it, as the gateway for a pod's addresses. It may be called concurrently.
func ensureBridge(name string, addresses []*cni.IPConfig) (netlink.Link, error) {
	bridge, err := netlink.LinkByName(name)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		attrs := netlink.NewLinkAttrs()
		attrs.Name = name
		if err = netlink.LinkAdd(&netlink.Bridge{LinkAttrs: attrs}); err == nil || errors.Is(err, unix.EEXIST) {
			bridge, err = netlink.LinkByName(name)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("cannot create bridge %s: %w", name, err)
	}
	if bridge.Type() != "bridge" {
		return nil, fmt.Errorf("interface %s is not a bridge: rename or delete it", name)
	}
	if bridge.Attrs().Flags&net.FlagUp == 0 {
		setLinkSysctl("ipv6", name, "accept_ra", "0") // the host must not accept routes from a pod
		// A bridge without an explicit MAC address inherits the address of a port, and loses it when that pod is removed.
		if err := errors.Join(netlink.LinkSetHardwareAddr(bridge, bridge.Attrs().HardwareAddr), netlink.LinkSetUp(bridge)); err != nil {
			return nil, fmt.Errorf("cannot bring up bridge %s: %w", name, err)
		}
	}
	setIgnoreRoutes(name, "0")
	for _, a := range addresses {
		if err := addGateway(bridge, &net.IPNet{IP: a.Gateway, Mask: a.Address.Mask}); err != nil {
			return nil, err
		}
	}
	return bridge, nil
}
