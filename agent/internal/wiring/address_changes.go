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
	"github.com/picketd/picket/internal/sys/chans"
)

const (
	addressCheckInterval = 10 * time.Second
	// addressWitnesses is how many other hosts show whether this host's address works.
	addressWitnesses = 3
)

// readNetwork returns the host's addresses, and its routes to the hosts of cluster.join and to peers.
func readNetwork(c ClusterConfig, own netip.Addr, peers []netip.AddrPort) hostaddress.Network {
	ctx, cancel := context.WithTimeout(context.Background(), dnsTimeout)
	defer cancel()
	isUnusable := func(host netip.AddrPort) bool { return !c.mayUse(host.Addr()) }
	seeds := slices.DeleteFunc(cluster.SeedAddresses(ctx, c.Join), isUnusable)
	return hostaddress.Read(own, seeds[:min(len(seeds), addressWitnesses)], slices.DeleteFunc(peers, isUnusable))
}

// startAddress returns the address for this run of the agent. A host of a fleet prefers the address that it had, even before an interface
// has it: containers keep the address that they get in their variables.
func (c Config) startAddress() Address {
	p := c.platform()
	found := p.FindAddress(c.Cluster)
	last, sameSeeds, err := c.data().addressFile().Load(c.Cluster.Join)
	if err != nil {
		c.Logger.Warn("cannot read this host's previous address; using the routing table", "file", c.data().addressFile(), "error", err)
	}
	if !last.IP.IsValid() {
		return found
	}

	network := p.ReadNetwork(c.Cluster, last.IP, nil)
	if !sameSeeds && !network.ToSeeds.StartAt(last.IP) {
		return found // an admin has pointed the host to another network
	}
	tracker := hostaddress.Tracker{Memory: last}
	if move, _ := tracker.Check(network, time.Now()); move.After == hostaddress.Recheck {
		last = move.To
	} else if move.After > 0 {
		c.Logger.Warn("no interface has this host's previous address yet; keeping that address while the network comes up",
			"address", last.IP, "interface", last.Interface)
	}
	onlyIPv6 := last.IP.Is6() && (found.onlyIPv6 || found.IP == loopbackIP)
	return Address{IP: last.IP.String(), From: fromLastRun, memory: last, onlyIPv6: onlyIPv6}
}

// AddressTask stops the agent if the host needs another address than it advertises. Gossip, the API and pod statuses keep the initial
// address, so the agent must restart. That stops no container.
func (a *Agent) AddressTask() periodicTask {
	w := addressWatcher{agent: a, was: a.Config.address, hostIP: a.Loop.LocalPods.Pods.Config.Host().IPs[0]}
	w.tracker.Memory = w.was.memory
	w.tracker.Guessed = w.was.memory.Guessed || w.was.From != fromLastRun
	w.tracker.IP, _ = netip.ParseAddr(w.was.IP)
	return periodicTask{interval: addressCheckInterval, atStart: true, run: w.check}
}

// addressWatcher is the state of AddressTask.
type addressWatcher struct {
	agent   *Agent
	was     Address
	hostIP  string // that pods get
	tracker hostaddress.Tracker
	saved   bool  // in this run
	saveErr error // of the last attempt
}

func (w *addressWatcher) check(ctx context.Context) error {
	cfg := w.agent.Config
	advertised, _, _ := net.SplitHostPort(cfg.API.Advertise)
	if advertised != w.hostIP && w.isLocal(advertised) {
		return addressChanged(w.hostIP, advertised) // the interface of api.advertise came late
	}
	isConfigured := cfg.Cluster.Advertise != "" && advertised == w.hostIP
	if isConfigured && w.isLocal(w.was.IP) {
		return nil // no route changes what this host advertises
	}

	c := w.agent.Accepted.Load().Cluster
	peers := w.witnesses()
	if w.was.From == fromDefaultRoute && len(peers) > 0 {
		w.was.From = FromSeed // the first host of a fleet may have no seeds
	}
	if w.was.From >= FromSeed {
		return w.checkInFleet(ctx, c, peers)
	}
	if w.checkAlone(c) == nil || !chans.Sleep(ctx, hostaddress.Recheck) {
		return nil
	}
	return w.checkAlone(c)
}

// checkAlone is for a host that has neither a route to a seed nor contact with a fleet.
func (w *addressWatcher) checkAlone(c ClusterConfig) error {
	now := w.agent.Config.platform().FindAddress(c)
	if now.IP == w.was.IP {
		w.was.From = max(w.was.From, now.From)
		return nil
	}
	if !w.was.replacedBy(now, !w.isLocal(w.was.IP)) {
		return nil
	}
	return addressChanged(w.was.IP, now.IP)
}

func (w *addressWatcher) checkInFleet(ctx context.Context, c ClusterConfig, peers []cluster.Member) error {
	network := w.observe(c, peers)
	move, isDue := w.tracker.Check(network, time.Now())
	if move.After == hostaddress.Recheck && chans.Sleep(ctx, move.After) {
		move, isDue = w.tracker.Check(w.observe(c, peers), time.Now())
	}
	if isDue {
		return w.moveTo(move.To, c)
	}
	// New seeds in another network are not saved, so that the next start chooses an address in that network.
	if !w.saved || network.ToSeeds.StartAt(w.tracker.IP) {
		w.save(w.tracker.Memory, c)
	}
	return nil
}

// witnesses returns a few other hosts that are alive.
func (w *addressWatcher) witnesses() (peers []cluster.Member) {
	snapshot := w.agent.Loop.Fleet.Members()
	for _, m := range snapshot.Members {
		isPeer := m.Listed && m.Node != snapshot.Self
		if isPeer && m.Alive && len(peers) < addressWitnesses {
			peers = append(peers, m)
		}
	}
	return peers
}

// observe reads the network. If the routes raise a doubt, it pings the peers, which send their answers to the advertised address.
func (w *addressWatcher) observe(c ClusterConfig, peers []cluster.Member) hostaddress.Network {
	var addresses []netip.AddrPort
	for _, m := range peers {
		addresses = append(addresses, m.Gossip)
	}
	network := w.agent.Config.platform().ReadNetwork(c, w.tracker.IP, addresses)
	if len(network.ToPeers) > 0 && !network.ToPeers.StartAt(w.tracker.IP) {
		network.Reached = slices.ContainsFunc(peers, func(m cluster.Member) bool {
			_, err := w.agent.Loop.Fleet.Membership.Ping(m.Node)
			return err == nil
		})
	}
	return network
}

// moveTo returns the error that restarts the agent, unless the next run would have the same address again.
func (w *addressWatcher) moveTo(next hostaddress.Memory, c ClusterConfig) error {
	cfg := w.agent.Config
	w.save(next, c)
	if w.saveErr != nil { // on a full disk, the routes must choose
		routesDiffer := cfg.platform().FindAddress(c).IP != w.was.IP
		if !routesDiffer || cfg.data().addressFile().Remove() != nil {
			return nil
		}
	}
	return addressChanged(w.was.IP, next.IP.String())
}

func (w *addressWatcher) isLocal(address string) bool {
	ip, err := netip.ParseAddr(address)
	isCanonical := err == nil && ip.String() == address
	return isCanonical && slices.Contains(w.agent.Config.platform().localIPs(), ip)
}

func (w *addressWatcher) save(m hostaddress.Memory, c ClusterConfig) {
	err := w.agent.Config.data().addressFile().Save(m, c.Join)
	if err != nil && w.saveErr == nil {
		w.agent.Log.Warn("cannot save this host's address, so picketd may use another one after a restart; will retry", "error", err)
	}
	w.saveErr = err
	w.saved = w.saved || err == nil
}

func addressChanged(from, to string) error {
	return fmt.Errorf("this host's address changed from %s to %s, so picketd must restart; containers keep running", from, to)
}

// replacedBy reports whether now replaces the address of a host that is alone.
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
