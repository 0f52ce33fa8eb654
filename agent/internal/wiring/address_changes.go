package wiring

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/network/hostaddress"
	"github.com/picketd/picket/cluster"
)

const addressCheckInterval = 10 * time.Second

// readNetwork returns the host's addresses, and its routes to the hosts of cluster.join.
func readNetwork(c ClusterConfig) hostaddress.Network {
	ctx, cancel := context.WithTimeout(context.Background(), dnsTimeout)
	defer cancel()
	var seeds []netip.AddrPort
	unresolved := false
	for _, entry := range c.Join {
		found := cluster.SeedAddresses(ctx, []string{entry})
		seeds = append(seeds, found...)
		unresolved = unresolved || len(found) == 0
	}
	n := hostaddress.Read(slices.DeleteFunc(seeds, func(seed netip.AddrPort) bool { return !c.mayUse(seed.Addr()) }))
	n.Unresolved = unresolved
	return n
}

// startAddress returns the address for this run of the agent. A host of a fleet prefers the address that it had, even before an interface
// has it: containers keep the address that they get in their variables.
func (c Config) startAddress() Address {
	p := c.platform()
	found := p.FindAddress(c.Cluster)
	if len(c.Cluster.Join) == 0 {
		return found
	}
	tracker, err := c.data().addressFile().Load(c.Cluster.Join)
	if err != nil {
		c.Logger.Warn("cannot read this host's previous address; using the routing table", "file", c.data().addressFile(), "error", err)
	}
	last := tracker.Address
	if !last.IP.IsValid() || last.IP.String() == found.IP {
		return found
	}
	switch tracker.Check(p.ReadNetwork(c.Cluster), time.Now()) {
	case hostaddress.Outdated:
		return found
	case hostaddress.Awaited:
		c.Logger.Warn("no route to cluster.join has this host's previous address as its source yet; keeping that address while the network comes up",
			"address", last.IP, "interface", last.Interface)
	case hostaddress.Confirmed:
	}
	onlyIPv6 := last.IP.Is6() && (found.onlyIPv6 || found.IP == loopbackIP)
	return Address{IP: last.IP.String(), From: fromLastRun, link: last.Interface, onlyDefault: tracker.OnlyDefault, onlyIPv6: onlyIPv6}
}

// AddressTask stops the agent if the host's address differs from the advertised address: a network came late, a route has changed, or DHCP
// assigned a new address. Gossip, the API and pod statuses keep the initial address, so the agent must restart. That stops no container.
func (a *Agent) AddressTask() periodicTask {
	ip, _ := netip.ParseAddr(a.Config.address.IP)
	w := addressWatcher{
		agent: a, was: a.Config.address, hostIP: a.Loop.LocalPods.Pods.Config.Host().IPs[0],
		tracker: hostaddress.Tracker{Address: hostaddress.Address{IP: ip, Interface: a.Config.address.link}, OnlyDefault: a.Config.address.onlyDefault},
	}
	return periodicTask{interval: addressCheckInterval, atStart: true, run: func(context.Context) error { return w.check() }}
}

// addressWatcher is the state of AddressTask.
type addressWatcher struct {
	agent   *Agent
	was     Address
	hostIP  string // that pods get
	tracker hostaddress.Tracker
	unsaved bool // the last attempt to save the address has failed
}

func (w *addressWatcher) check() error {
	cfg := w.agent.Config
	advertised, _, _ := net.SplitHostPort(cfg.API.Advertise)
	if advertised != w.hostIP && w.isLocal(advertised) {
		return addressChanged(w.hostIP, advertised) // the interface of api.advertise came late
	}
	isConfigured := cfg.Cluster.Advertise != "" && advertised == w.hostIP
	if isConfigured && w.isLocal(w.was.IP) {
		return nil // no route changes what this host advertises
	}
	p, c := cfg.platform(), w.agent.Accepted.Load().Cluster
	if w.was.From >= FromSeed {
		switch w.tracker.Check(p.ReadNetwork(c), time.Now()) {
		case hostaddress.Confirmed:
			w.save(c.Join)
			return nil
		case hostaddress.Awaited:
			return nil
		case hostaddress.Outdated:
		}
	}
	now := p.FindAddress(c)
	if now.IP == w.was.IP {
		w.was.From = max(w.was.From, now.From)
	}
	if !w.was.replacedBy(now, !w.isLocal(w.was.IP)) {
		return nil
	}
	if err := cfg.data().addressFile().Remove(); err != nil {
		w.agent.Log.Warn("cannot forget this host's previous address, so picketd may use it again", "error", err)
	}
	return addressChanged(w.was.IP, now.IP)
}

func (w *addressWatcher) isLocal(address string) bool {
	return slices.ContainsFunc(w.agent.Config.platform().localIPs(), func(ip netip.Addr) bool { return ip.String() == address })
}

func (w *addressWatcher) save(join []string) {
	err := w.agent.Config.data().addressFile().Save(w.tracker, join)
	if err != nil && !w.unsaved {
		w.agent.Log.Warn("cannot save this host's address, so picketd may use another one at first after a boot", "error", err)
	}
	w.unsaved = err != nil
}

func addressChanged(from, to string) error {
	return fmt.Errorf("this host's address changed from %s to %s, so picketd must restart; containers keep running", from, to)
}

// replacedBy reports whether now replaces the address. For the source towards a seed, hostaddress.Tracker must have given it up first.
func (a Address) replacedBy(now Address, gone bool) bool {
	switch {
	case now.IP == a.IP:
		return false
	case now.From > a.From, now.From == FromSeed:
		return true
	case now.From > FromInterface:
		return gone
	}
	// There is no route. A host in a fleet waits for a route; a standalone host may never get one, and follows its interfaces.
	followsInterfaces := a.From == FromInterface || (a.From == fromDefaultRoute && gone)
	return followsInterfaces && a.IP != loopbackIP && now.IP != loopbackIP
}
