package agent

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
func (c Config) startAddress() address {
	p := c.platform()
	found := p.findAddress(c.Cluster)
	if len(c.Cluster.Join) == 0 {
		return found
	}
	tracker, err := c.data().addressFile().Load(c.Cluster.Join)
	if err != nil {
		c.Logger.Warn("cannot read this host's previous address; using the routing table", "file", c.data().addressFile(), "error", err)
	}
	last := tracker.Address
	if !last.IP.IsValid() || last.IP.String() == found.ip {
		return found
	}
	switch tracker.Check(p.readNetwork(c.Cluster), time.Now()) {
	case hostaddress.Outdated:
		return found
	case hostaddress.Awaited:
		c.Logger.Warn("no route to cluster.join has this host's previous address as its source yet; keeping that address while the network comes up",
			"address", last.IP, "interface", last.Interface)
	case hostaddress.Confirmed:
	}
	onlyIPv6 := last.IP.Is6() && (found.onlyIPv6 || found.ip == loopbackIP)
	return address{ip: last.IP.String(), from: fromLastRun, link: last.Interface, onlyDefault: tracker.OnlyDefault, onlyIPv6: onlyIPv6}
}

// addressTask stops the agent if the host's address differs from the advertised address: a network came late, a route has changed, or DHCP
// assigned a new address. Gossip, the API and pod statuses keep the initial address, so the agent must restart. That stops no container.
func (a *Agent) addressTask() periodicTask {
	ip, _ := netip.ParseAddr(a.cfg.address.ip)
	w := addressWatcher{
		agent: a, was: a.cfg.address, hostIP: a.loop.localPods.Pods.Config.Host().IPs[0],
		tracker: hostaddress.Tracker{Address: hostaddress.Address{IP: ip, Interface: a.cfg.address.link}, OnlyDefault: a.cfg.address.onlyDefault},
	}
	return periodicTask{interval: addressCheckInterval, atStart: true, run: func(context.Context) error { return w.check() }}
}

// addressWatcher is the state of addressTask.
type addressWatcher struct {
	agent   *Agent
	was     address
	hostIP  string // that pods get
	tracker hostaddress.Tracker
	unsaved bool // the last attempt to save the address has failed
}

func (w *addressWatcher) check() error {
	cfg := w.agent.cfg
	advertised, _, _ := net.SplitHostPort(cfg.API.Advertise)
	if advertised != w.hostIP && w.isLocal(advertised) {
		return addressChanged(w.hostIP, advertised) // the interface of api.advertise came late
	}
	isConfigured := cfg.Cluster.Advertise != "" && advertised == w.hostIP
	if isConfigured && w.isLocal(w.was.ip) {
		return nil // no route changes what this host advertises
	}
	p, c := cfg.platform(), w.agent.accepted.Load().Cluster
	if w.was.from >= fromSeed {
		switch w.tracker.Check(p.readNetwork(c), time.Now()) {
		case hostaddress.Confirmed:
			w.save(c.Join)
			return nil
		case hostaddress.Awaited:
			return nil
		case hostaddress.Outdated:
		}
	}
	now := p.findAddress(c)
	if now.ip == w.was.ip {
		w.was.from = max(w.was.from, now.from)
	}
	if !w.was.replacedBy(now, !w.isLocal(w.was.ip)) {
		return nil
	}
	if err := cfg.data().addressFile().Remove(); err != nil {
		w.agent.log.Warn("cannot forget this host's previous address, so picketd may use it again", "error", err)
	}
	return addressChanged(w.was.ip, now.ip)
}

func (w *addressWatcher) isLocal(address string) bool {
	return slices.ContainsFunc(w.agent.cfg.platform().localIPs(), func(ip netip.Addr) bool { return ip.String() == address })
}

func (w *addressWatcher) save(join []string) {
	err := w.agent.cfg.data().addressFile().Save(w.tracker, join)
	if err != nil && !w.unsaved {
		w.agent.log.Warn("cannot save this host's address, so picketd may use another one at first after a boot", "error", err)
	}
	w.unsaved = err != nil
}

func addressChanged(from, to string) error {
	return fmt.Errorf("this host's address changed from %s to %s, so picketd must restart; containers keep running", from, to)
}

// replacedBy reports whether now replaces the address. For the source towards a seed, hostaddress.Tracker must have given it up first.
func (a address) replacedBy(now address, gone bool) bool {
	switch {
	case now.ip == a.ip:
		return false
	case now.from > a.from, now.from == fromSeed:
		return true
	case now.from > fromInterface:
		return gone
	}
	// There is no route. A host in a fleet waits for a route; a standalone host may never get one, and follows its interfaces.
	followsInterfaces := a.from == fromInterface || (a.from == fromDefaultRoute && gone)
	return followsInterfaces && a.ip != loopbackIP && now.ip != loopbackIP
}
