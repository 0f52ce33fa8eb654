package network

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/file"
)

// Pods need a host that forwards packets, but the kernel cannot forward only theirs. So on a host that did not forward before, picketd
// creates a guard first, and then turns forwarding on in a way that leaves the host's own switch off:
//
//   - In IPv4 it sets conf/INTERFACE/forwarding, and net.ipv4.ip_forward stays 0.
//   - In IPv6 only conf/all/forwarding has an effect. picketd sets it, and returns conf/default/forwarding to 0.
//
// Docker, libvirt or an admin who wants a router turns that switch on. picketd then removes the guard, and Docker adds its own
// protection, as it does on a host without picket. In IPv4 the same holds for a single interface, such as a gateway's tunnel: see forPods.

// forPods is the value with which picketd turns on the IPv4 switch of an interface. The kernel forwards for any value but 0, and all
// other programs write 1. So the switch itself shows whether another program wants the interface to forward, whichever was first.
const forPods = "2"

// ipFamily has the sysctls of an address family, below /proc/sys/net.
type ipFamily struct {
	name, iptables string
	number         uint8
	ownSwitch      string // it is on if the host itself forwards
	global         string // it turns forwarding on for all interfaces, and ownSwitch too
}

var (
	ipv4 = ipFamily{"ipv4", "iptables", unix.NFPROTO_IPV4, "ipv4/ip_forward", "ipv4/ip_forward"}
	ipv6 = ipFamily{"ipv6", "ip6tables", unix.NFPROTO_IPV6, "ipv6/conf/default/forwarding", "ipv6/conf/all/forwarding"}
)

func (f ipFamily) linkSwitch(link string) string { return f.name + "/conf/" + link + "/forwarding" }

// readSysctl returns "" for a sysctl that does not exist.
func readSysctl(name string) string {
	value, _ := os.ReadFile("/proc/sys/net/" + name)
	return strings.TrimSpace(string(value))
}

// sysctlKey returns the name of a sysctl for the command sysctl.
func sysctlKey(name string) string {
	return "net." + strings.NewReplacer("/", ".", ".", "/").Replace(name)
}

// writeSysctl ignores a sysctl that does not exist, because its interface may just have been removed.
func writeSysctl(name, value string) error {
	if err := os.WriteFile("/proc/sys/net/"+name, []byte(value), 0); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot set %s: %w", sysctlKey(name), err)
	}
	return nil
}

// forwardingRecord is what picketd has changed in one address family since the host's boot. It is saved before the change.
type forwardingRecord struct {
	// Inherited is set if the host forwarded everything, and an earlier release may have turned that on.
	Inherited bool `json:"inherited,omitempty"`
	// Guarded is set while the host forwards only for pods. Links are then the indexes of the interfaces that did not forward before.
	Guarded bool  `json:"guarded,omitempty"`
	Links   []int `json:"links,omitempty"`
	// Marked is set once the IPv4 switches of Links have the value forPods. An earlier release wrote 1.
	Marked bool `json:"marked,omitempty"`
	// Advertised are the interfaces whose accept_ra was 1.
	Advertised []string `json:"advertised,omitempty"`
}

// forwarding makes the host forward the packets of pods in one address family. It is safe for concurrent use.
type forwarding struct {
	ipFamily
	cfg  Config
	path string // of the record; it is lost in a reboot, like the sysctls

	mu     sync.Mutex
	guard  guard
	record *forwardingRecord // nil until it is loaded
	saved  []byte
}

func newForwarding(cfg Config, family ipFamily, runDir string) *forwarding {
	return &forwarding{
		ipFamily: family, cfg: cfg, path: filepath.Join(runDir, "forwarding-"+family.name+".json"), guard: guard{bridge: cfg.Bridge, family: family.number},
	}
}

// load reads the record. It must first be called before this agent creates the bridge.
func (f *forwarding) load() error {
	if f.record != nil {
		return nil
	}
	record := &forwardingRecord{}
	data, err := os.ReadFile(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		record.Inherited, err = f.isOnBridge() && readSysctl(f.global) == "1", nil
	} else if err == nil {
		err = json.Unmarshal(data, record)
	}
	if err != nil {
		return fmt.Errorf("cannot read %s: %w; if it is damaged, delete it", f.path, err)
	}
	f.record, f.saved = record, data
	return nil
}

func (f *forwarding) save() error {
	data, _ := json.Marshal(f.record) // numbers and strings only
	if slices.Equal(data, f.saved) {
		return nil
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(f.path), 0o755), file.ReplaceState(f.path, data, false)); err != nil {
		return fmt.Errorf("cannot record the host's forwarding settings: %w", err)
	}
	f.saved = data
	return nil
}

func (f *forwarding) isOnBridge() bool {
	return len(inFamily(f.iptables, bridgeSubnets(f.cfg.Bridge))) > 0
}

// forwardingRequest holds the arguments of sync.
type forwardingRequest struct {
	subnets []netip.Prefix // are about to be added to the bridge
	// skipNewLinks leaves the IPv4 switch of a new interface off. Its creator may be about to set it, and the later write would win.
	skipNewLinks bool
}

// sync turns forwarding on if the bridge has or gets a subnet of the family. It also follows the host's interfaces and its own switch.
func (f *forwarding) sync(request forwardingRequest) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.load(); err != nil {
		return err
	}
	r := f.record
	needed := r.Guarded || (f.cfg.CNIConf == "" && (len(inFamily(f.iptables, request.subnets)) > 0 || f.isOnBridge()))
	switch {
	case !needed:
		return f.guard.remove()
	case readSysctl(f.global) == "1" && (readSysctl(f.ownSwitch) == "1" || !r.Guarded):
		if r.Guarded {
			f.cfg.Log.Info("the host's own forwarding was turned on, so picketd no longer restricts it", "sysctl", sysctlKey(f.ownSwitch))
		}
		r.Guarded, r.Links = false, nil
		return errors.Join(f.save(), f.guard.remove())
	case f.cfg.ForwardAll:
		r.Guarded, r.Links, r.Inherited = false, nil, false
		return errors.Join(f.enableGlobally(), f.guard.remove())
	}
	return f.enableForPods(request.skipNewLinks)
}

// enableGlobally saves the record, and turns on the global switch. A host that forwards ignores router advertisements unless accept_ra is 2,
// and the kernel would delete the default route that the host has from them.
func (f *forwarding) enableGlobally() error {
	if f.ipFamily == ipv6 {
		files, _ := filepath.Glob("/proc/sys/net/ipv6/conf/*/accept_ra") // the pattern is well-formed
		for _, path := range files {
			if link := filepath.Base(filepath.Dir(path)); readSysctl(acceptRA(link)) == "1" && !slices.Contains(f.record.Advertised, link) {
				f.record.Advertised = append(f.record.Advertised, link)
			}
		}
	}
	if err := f.save(); err != nil {
		return err
	}
	if err := f.replaceAcceptRA("1", "2"); err != nil {
		return err
	}
	return writeSysctl(f.global, "1")
}

func acceptRA(link string) string { return "ipv6/conf/" + link + "/accept_ra" }

func (f *forwarding) replaceAcceptRA(from, to string) error {
	var errs []error
	for _, link := range f.record.Advertised {
		if readSysctl(acceptRA(link)) == from {
			errs = append(errs, writeSysctl(acceptRA(link), to))
		}
	}
	return errors.Join(errs...)
}

// enableForPods closes the host's interfaces with the guard, and then lets them forward.
func (f *forwarding) enableForPods(skipNewLinks bool) error {
	all, err := netlink.LinkList()
	if err != nil {
		return fmt.Errorf("cannot list the host's interfaces: %w", err)
	}
	rules, links := guardRules{ranges: inFamily(f.iptables, f.cfg.ranges().Host)}, []int(nil)
	for _, link := range all {
		isNew := f.ipFamily == ipv4 && f.record.Guarded && !slices.Contains(f.record.Links, link.Attrs().Index)
		if !f.mustClose(link, all) || (isNew && skipNewLinks && readSysctl(f.linkSwitch(link.Attrs().Name)) == "0") {
			continue
		}
		links, rules.closed = append(links, link.Attrs().Index), append(rules.closed, link.Attrs().Name)
		if link.Type() == "bridge" {
			rules.bridges = append(rules.bridges, link.Attrs().Name)
		}
	}
	if err := f.guard.ensure(rules); err != nil {
		return err
	}
	f.record.Guarded, f.record.Links, f.record.Inherited = true, links, false
	if err := f.save(); err != nil {
		return err
	}
	if f.ipFamily == ipv4 {
		err = f.enableIPv4(rules.closed)
	} else {
		err = f.enableIPv6(all)
	}
	if err != nil || readSysctl(f.linkSwitch(f.cfg.Bridge)) != "0" {
		return err
	}
	return writeSysctl(f.linkSwitch(f.cfg.Bridge), "1")
}

// enableIPv4 turns on the switches of the interfaces that the guard has closed.
func (f *forwarding) enableIPv4(closed []string) error {
	var errs []error
	for _, name := range closed {
		if value := readSysctl(f.linkSwitch(name)); value == "0" || (value == "1" && !f.record.Marked) {
			errs = append(errs, writeSysctl(f.linkSwitch(name), forPods))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	f.record.Marked = true
	return f.save()
}

// enableIPv6 turns on the global switch, and turns off all others that it sets. These only decide whether an interface acts as a router
// toward its neighbors.
func (f *forwarding) enableIPv6(links []netlink.Link) error {
	if readSysctl(f.global) == "1" {
		return nil
	}
	if err := f.enableGlobally(); err != nil {
		return err
	}
	errs := []error{writeSysctl(f.ownSwitch, "0")}
	for _, link := range links {
		errs = append(errs, writeSysctl(f.linkSwitch(link.Attrs().Name), "0"))
	}
	return errors.Join(errs...)
}

// mustClose reports whether an interface forwards only because pods need it.
func (f *forwarding) mustClose(link netlink.Link, all []netlink.Link) bool {
	a := link.Attrs()
	hasMaster := func(m netlink.Link) bool { return m.Attrs().Index == a.MasterIndex && m.Type() != "vrf" }
	switch {
	case a.Flags&net.FlagLoopback != 0, a.Name == f.cfg.Bridge, isOwnLink(a.Name), a.MasterIndex != 0 && slices.ContainsFunc(all, hasMaster):
		return false
	case f.ipFamily == ipv6: // Podman and the CNI plugins find the global switch on, and so do not show that they need it
		return !isLocalBridge(link, all)
	}
	return readSysctl(f.linkSwitch(a.Name)) == "0" || f.forwardsForPods(a.Index, a.Name)
}

// forwardsForPods reports whether picketd has turned on the IPv4 switch of an interface, and no other program has done so since.
func (f *forwarding) forwardsForPods(index int, name string) bool {
	return readSysctl(f.linkSwitch(name)) == forPods || (!f.record.Marked && slices.Contains(f.record.Links, index))
}

// isLocalBridge reports whether a link is a bridge that connects only the containers and virtual machines of this host.
func isLocalBridge(link netlink.Link, all []netlink.Link) bool {
	return link.Type() == "bridge" && !slices.ContainsFunc(all, func(port netlink.Link) bool {
		return port.Attrs().MasterIndex == link.Attrs().Index && !slices.Contains([]string{"veth", "tuntap", "dummy"}, port.Type())
	})
}

// uninstall restores the sysctls, and removes the guard. It leaves forwarding on if picketd does not know that it is the only user.
func (f *forwarding) uninstall() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.load(); err != nil {
		return err
	}
	var errs []error
	switch {
	case !f.record.Guarded || readSysctl(f.ownSwitch) == "1":
	case f.ipFamily == ipv6:
		errs = append(errs, writeSysctl(f.global, "0"), f.replaceAcceptRA("2", "1"))
	default:
		for _, index := range f.record.Links {
			if link, err := net.InterfaceByIndex(index); err == nil && f.forwardsForPods(index, link.Name) {
				errs = append(errs, writeSysctl(f.linkSwitch(link.Name), "0"))
			}
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err // the guard stays while the host forwards
	}
	f.record, f.saved = &forwardingRecord{}, nil
	return errors.Join(f.guard.remove(), os.RemoveAll(f.path))
}

// isInherited reports whether the host forwards everything, perhaps only because of an earlier release.
func (f *forwarding) isInherited() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.load() == nil && f.record.Inherited && !f.cfg.ForwardAll && f.cfg.CNIConf == "" && readSysctl(f.global) == "1"
}

// syncForwarding calls sync for both address families.
func (n *Network) syncForwarding(subnets ...netip.Prefix) error {
	return n.requestForwarding(forwardingRequest{subnets: subnets})
}

func (n *Network) requestForwarding(r forwardingRequest) error {
	return errors.Join(n.forwarding[0].sync(r), n.forwarding[1].sync(r))
}

// ApplyForwardAll lifts the restriction at once if the configuration asks for that: before a downgrade, picketd runs only for a moment.
func (n *Network) ApplyForwardAll() {
	if !n.cfg.ForwardAll {
		return
	}
	if err := n.syncForwarding(); err != nil {
		n.log.Error("cannot apply runtime.forwarding: All; retrying", "error", err)
	}
}
