package network

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/runtime/internal/namespace"
)

// redirectCheckInterval is the interval of the checks for changes that rulesVersion does not detect.
const redirectCheckInterval = 5 * time.Minute

// Redirect gives the host an extra IPv4 address, and sends the TCP connections to one of its ports to another port. A server behind it
// leaves the first port free for pods on the host's network. It is not safe for concurrent use.
type Redirect struct {
	cfg   Config
	reach reachCheck

	// The last complete check of the rules.
	checked   redirectRecord
	version   rulesVersion
	lastCheck time.Time
}

// redirectRecord is saved before the host is changed, so that an agent with another configuration can undo the changes.
type redirectRecord struct {
	Address netip.Addr     `json:"address"`
	Rules   []redirectRule `json:"rules"`
}

func (r redirectRecord) equal(o redirectRecord) bool {
	return r.Address == o.Address && slices.Equal(r.Rules, o.Rules)
}

// NewRedirect returns the host's Redirect. It changes nothing.
func NewRedirect(cfg Config, namespaces *namespace.Dir) *Redirect {
	return &Redirect{cfg: cfg, reach: reachCheck{pods: podLinks{namespaces}}}
}

// Ensure sets up the redirect, or restores its missing parts, and checks that pods can connect to it. It also lets the pods of the built-in
// network connect to openPorts of all the host's addresses. Call Check first. While nothing changes, it costs a few system calls.
func (r *Redirect) Ensure(ctx context.Context, from netip.AddrPort, toPort uint16, openPorts ...uint16) error {
	ctx, cancel := context.WithTimeout(ctx, cniTimeout)
	defer cancel()
	want := redirectRecord{Address: from.Addr(), Rules: append(r.rules(from, toPort), r.openRules(openPorts)...)}
	isNew, err := r.replaceRecord(ctx, want)
	if err != nil {
		return err
	}
	if err := netlink.RouteAdd(r.localRoute(want.Address)); err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("cannot add the local route to %s: %w", want.Address, err)
	}
	if err := r.ensureRules(ctx, want, isNew); err != nil {
		return err
	}
	if err := r.checkNewPods(want.Address); err != nil {
		return fmt.Errorf("%w: %w", ErrPodsCannotConnect, err)
	}
	if r.cfg.NoTestPackets {
		return nil
	}
	if err := r.reach.run(ctx, from); err != nil {
		return fmt.Errorf("%w: %w; %s", ErrPodsCannotConnect, err, r.advice(append([]uint16{toPort}, openPorts...)))
	}
	return nil
}

// advice returns the fix for a firewall in which the rules of iptables have no effect.
func (r *Redirect) advice(ports []uint16) string {
	list := strings.ReplaceAll(strings.Trim(fmt.Sprint(ports), "[]"), " ", ", ")
	if r.cfg.CNIConf != "" {
		return "runtime.cniConf must route the address to the host, and the host's firewall must accept TCP from pods to the ports " + list
	}
	return fmt.Sprintf("use nft list ruleset to find the input chain that blocks the connections, and add the rule 'iifname %s tcp dport { %s } "+
		"accept' at the start of that chain", r.cfg.Bridge, list)
}

// ensureRules adds the missing rules. isNew means that the host has no record of an earlier redirect.
func (r *Redirect) ensureRules(ctx context.Context, want redirectRecord, isNew bool) error {
	version := readRulesVersion() // read first, so that the next call detects a flush during this one
	if want.equal(r.checked) && version == r.version && time.Since(r.lastCheck) < redirectCheckInterval {
		return nil
	}
	if err := insertMissing(ctx, want.Rules, isNew); err != nil {
		return err
	}
	r.checked, r.version, r.lastCheck = want, version, time.Now()
	r.reach.passed = false
	return nil
}

// rules returns the rules of a redirect. firewalld needs none of its own: it accepts connections that DNAT has changed.
func (r *Redirect) rules(from netip.AddrPort, toPort uint16) []redirectRule {
	match := func(port uint16) string {
		return fmt.Sprintf(" -d %s -p tcp --dport %d -m comment --comment %s", from.Addr(), port, r.cfg.Bridge)
	}
	dnat := match(from.Port()) + " -j DNAT --to-destination " + netip.AddrPortFrom(from.Addr(), toPort).String()
	pods := "" // the interfaces of another CNI configuration are unknown
	if r.cfg.CNIConf == "" {
		pods = " -i " + r.cfg.Bridge
	}
	return []redirectRule{
		{Table: "filter", Rule: "INPUT" + pods + match(toPort) + " -j ACCEPT"},
		{Table: "nat", Rule: "PREROUTING" + pods + dnat},
		{Table: "nat", Rule: "OUTPUT" + dnat},
	}
}

// openRules returns the rules that accept connections from the bridge to ports of the host. firewalld accepts them by the bridge's zone.
func (r *Redirect) openRules(ports []uint16) (rules []redirectRule) {
	if r.cfg.CNIConf != "" {
		return nil // a rule without an interface would open the ports to other hosts
	}
	for _, port := range ports {
		rule := fmt.Sprintf("INPUT -i %s -p tcp --dport %d -m comment --comment %[1]s -j ACCEPT", r.cfg.Bridge, port)
		for _, command := range r.cfg.iptablesCommands() {
			rules = append(rules, redirectRule{Table: "filter", Rule: rule, IPv6: command == "ip6tables"})
		}
	}
	return rules
}

// replaceRecord removes the parts of an earlier redirect that want does not have, and saves want. isNew reports that there was none.
func (r *Redirect) replaceRecord(ctx context.Context, want redirectRecord) (isNew bool, err error) {
	old, err := r.readRecord()
	if err != nil || old.equal(want) {
		return false, err
	}
	if old.Address == want.Address {
		err = deleteRules(ctx, slices.DeleteFunc(old.Rules, func(rule redirectRule) bool { return slices.Contains(want.Rules, rule) }))
	} else {
		err = r.Remove(ctx)
	}
	if err != nil {
		return false, err
	}
	data, _ := json.Marshal(want) // strings only
	if err = os.MkdirAll(r.cfg.Dir, 0o700); err == nil {
		err = file.ReplaceState(r.recordPath(), data, true)
	}
	if err != nil {
		return false, fmt.Errorf("cannot save the redirect: %w", err)
	}
	return !old.Address.IsValid(), nil
}

// Remove removes the address and the rules that Ensure has added, also in an earlier process.
func (r *Redirect) Remove(ctx context.Context) error {
	old, err := r.readRecord()
	if err != nil || !old.Address.IsValid() {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, cniTimeout)
	defer cancel()
	if err := deleteRules(ctx, old.Rules); err != nil {
		return fmt.Errorf("cannot remove the rules for %s: %w", old.Address, err)
	}
	if err := netlink.RouteDel(r.localRoute(old.Address)); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("cannot remove the local route to %s: %w", old.Address, err)
	}
	r.checked = redirectRecord{}
	return os.Remove(r.recordPath())
}

func (r *Redirect) recordPath() string { return filepath.Join(r.cfg.Dir, "redirect.json") }

// readRecord returns the zero value if there is no redirect.
func (r *Redirect) readRecord() (record redirectRecord, err error) {
	data, err := os.ReadFile(r.recordPath())
	if errors.Is(err, fs.ErrNotExist) {
		return record, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &record)
	}
	if err != nil {
		return record, fmt.Errorf("cannot read %s: %w; if it is damaged, delete it", r.recordPath(), err)
	}
	return record, nil
}

// Check returns an error if the host cannot have a redirect at the address, or if that would take the traffic of somebody else. It
// changes nothing, and starts no program.
func (r *Redirect) Check(address netip.Addr) error {
	if os.Geteuid() != 0 {
		return errors.New("picketd is not permitted to configure the host's network: run it as root")
	}
	if _, err := exec.LookPath("iptables"); err != nil {
		return errors.New("iptables is not installed on this host: install it")
	}
	if err := r.checkPodNetwork(address); err != nil {
		return err
	}
	present, err := netlink.AddrList(nil, netlink.FAMILY_V4)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return fmt.Errorf("cannot list the host's addresses: %w", err)
	}
	for _, a := range present {
		if a.Contains(address.AsSlice()) {
			return fmt.Errorf("interface %s has %s, which includes %s: choose an unused address", a.Label, a.IPNet, address)
		}
	}
	return r.checkRoute(address)
}

func (r *Redirect) checkPodNetwork(address netip.Addr) error {
	if r.cfg.CNIConf != "" {
		return nil
	}
	for _, subnet := range r.cfg.activeSubnets() {
		if subnet.Contains(address) {
			return fmt.Errorf("%s is in %s %s: choose an unused address outside it", address, r.cfg.subnetSource(), subnet)
		}
	}
	if err := r.checkNewPods(address); err != nil && !r.hasIPv4Pod() { // running pods keep the redirect, and Ensure returns the error
		return err
	}
	return nil
}

// checkNewPods returns an error if new pods on the built-in network get no IPv4 address.
func (r *Redirect) checkNewPods(address netip.Addr) error {
	if r.cfg.CNIConf != "" || len(inFamily("iptables", r.cfg.podSubnets())) > 0 {
		return nil
	}
	return fmt.Errorf("new pods have no IPv4 address to reach %s from: add an IPv4 subnet to runtime.podCIDR, or to the ClusterCIDR if the fleet has one", address)
}

// hasIPv4Pod reports whether a pod is on an IPv4 subnet of the bridge.
func (r *Redirect) hasIPv4Pod() bool {
	subnets := inFamily("iptables", bridgeSubnets(r.cfg.Bridge))
	links, _ := r.reach.pods.listAll() // the next check finds them
	for _, link := range links {
		if slices.ContainsFunc(link.subnets, func(s netip.Prefix) bool { return slices.Contains(subnets, s) }) {
			return true
		}
	}
	return false
}

// usedRouteBits is the prefix length from which a route shows that its addresses are in use. Shorter ones, such as 10.0.0.0/8, are
// summaries.
const usedRouteBits = 16

func (r *Redirect) checkRoute(address netip.Addr) error {
	// Once the local route exists, it hides all others. The adjacent address finds them without a dump of the routing table.
	adjacent := address.AsSlice()
	adjacent[len(adjacent)-1] ^= 1
	var routes []netlink.Route
	for _, ip := range []net.IP{address.AsSlice(), adjacent} {
		found, _ := netlink.RouteGetWithOptions(ip, &netlink.RouteGetOptions{FIBMatch: true}) // fails if there is no route
		routes = append(routes, found...)
	}
	for _, route := range routes {
		local := route.Type == unix.RTN_LOCAL
		switch {
		case route.Dst == nil || prefixOf(route.Dst).Bits() < usedRouteBits || !route.Dst.Contains(address.AsSlice()):
		case local && route.Priority == r.localRoute(address).Priority:
		case local:
			return fmt.Errorf("another picketd or program on this host uses %s: choose an unused address", address)
		default:
			return fmt.Errorf("the host has a route to %s, which includes %s: choose an unused address", route.Dst, address)
		}
	}
	return nil
}

// localRoute returns the route that makes the address local. No interface has the address, because programs that look for the host's
// own address, including earlier releases of picketd, would choose it. The metric distinguishes the agents of one machine.
func (r *Redirect) localRoute(address netip.Addr) *netlink.Route {
	const loopback = 1 // the index of interface lo in every network namespace
	return &netlink.Route{
		Table: unix.RT_TABLE_LOCAL, Type: unix.RTN_LOCAL, Scope: unix.RT_SCOPE_HOST, LinkIndex: loopback,
		Dst:      &net.IPNet{IP: address.AsSlice(), Mask: net.CIDRMask(32, 32)},
		Priority: int(crc32.ChecksumIEEE([]byte(r.cfg.Bridge))>>1 | 1),
	}
}
