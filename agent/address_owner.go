package agent

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/network/hostaddress"
	"github.com/picketd/picket/cluster"
)

// This file connects package hostaddress, which chooses the host's address, to the configuration and the fleet.

const (
	addressCheckInterval = 10 * time.Second
	dnsTimeout           = 2 * time.Second
)

// readNetwork returns the host's addresses, and its routes to the hosts of cluster.join and to peers.
func readNetwork(c ClusterConfig, own netip.Addr, peers []netip.AddrPort) hostaddress.Network {
	ctx, cancel := context.WithTimeout(context.Background(), dnsTimeout)
	defer cancel()

	// A name that resolves to loopback is this host's own, from /etc/hosts.
	isUnusable := func(host netip.AddrPort) bool { return host.Addr().IsLoopback() && c.Profile != "local" }

	var seeds hostaddress.Seeds
	for _, entry := range c.Join {
		found := cluster.SeedAddresses(ctx, []string{entry})
		seeds.Incomplete = seeds.Incomplete || len(found) == 0
		seeds.Hosts = append(seeds.Hosts, slices.DeleteFunc(found, isUnusable)...)
	}
	return hostaddress.Read(own, seeds, slices.DeleteFunc(peers, isUnusable))
}

// network returns the host's addresses, and its routes to the seeds of a configuration.
func (p *Platform) network(c ClusterConfig) hostaddress.Network {
	return p.ReadNetwork(c, netip.Addr{}, nil)
}

// addressHost returns this host for package hostaddress. current returns the settings that may be reloaded.
func (c Config) addressHost(current func() ClusterConfig) hostaddress.Host {
	return hostaddress.Host{
		File: c.data().addressFile(),
		Log:  c.Logger,
		Join: func() []string { return current().Join },
		ReadNetwork: func(own netip.Addr, peers []netip.AddrPort) hostaddress.Network {
			return c.platform().ReadNetwork(current(), own, peers)
		},
	}
}

// startAddress returns the address for this run of the agent.
func (c Config) startAddress() hostaddress.Choice {
	return c.addressHost(func() ClusterConfig { return c.Cluster }).Start()
}

// AddressTask stops the agent if the host needs another address than it advertises.
func (a *Agent) AddressTask() periodicTask {
	cfg := a.Config
	host := cfg.addressHost(func() ClusterConfig { return a.Accepted.Load().Cluster })
	owner := hostaddress.NewOwner(host, fleet.Pinger{Fleet: a.Loop.Fleet}, cfg.address)

	advertised, _, _ := net.SplitHostPort(cfg.API.Advertise)
	podsHostIP := a.Loop.LocalPods.Pods.Config.Host().IPs[0]
	isConfigured := cfg.Cluster.Advertise != "" && advertised == podsHostIP

	return periodicTask{interval: addressCheckInterval, atStart: true, run: func(ctx context.Context) error {
		switch {
		case advertised != podsHostIP && cfg.hasIP(advertised):
			return hostaddress.ChangedError(podsHostIP, advertised) // the interface of api.advertise came late
		case isConfigured && cfg.hasIP(cfg.address.IP):
			return nil // no route changes what this host advertises
		}
		return owner.Check(ctx)
	}}
}

// hasIP reports whether an interface has an address that is given in its canonical form.
func (c Config) hasIP(address string) bool {
	ip, err := netip.ParseAddr(address)
	isCanonical := err == nil && ip.String() == address
	return isCanonical && slices.Contains(c.platform().localIPs(), ip)
}
