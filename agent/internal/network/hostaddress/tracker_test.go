package hostaddress

import (
	"net/netip"
	"testing"
	"time"
)

func on(link, ip string) Address { return Address{IP: netip.MustParseAddr(ip), Interface: link} }

func TestWhenAHostGivesUpItsAddress(t *testing.T) {
	var (
		uplink = on("eth0", "192.168.0.5")
		leased = on("eth0", "192.168.0.9")
		backup = on("eth1", "172.16.0.5")
		vpn    = on("wg0", "10.0.0.5")
		newVPN = on("wg0", "10.1.0.5")
		tunnel = on("tailscale0", "100.64.0.5")
		both   = []Address{uplink, vpn}
	)
	seed := netip.MustParseAddrPort("10.0.0.1:9745")
	byDefault := func(source Address) Routes { return Routes{{To: seed, Source: source}} }
	direct := func(source Address) Routes { return Routes{{To: seed, Source: source, Specific: true}} }
	toSelf := func(source Address) Routes { return Routes{{To: seed, Source: source, Specific: true, ToSelf: true}} }
	working := func(routes Routes) Routes {
		routes[0].Works = true
		return routes
	}
	var (
		nothing     = Network{}
		onlyUplink  = Network{Assigned: []Address{uplink}, ToSeeds: byDefault(uplink)}
		onlyLAN     = Network{Assigned: []Address{uplink}, ToSeeds: direct(uplink)}
		newLease    = Network{Assigned: []Address{leased}, ToSeeds: byDefault(leased)}
		renumbered  = Network{Assigned: []Address{uplink, newVPN}, ToSeeds: byDefault(uplink)}
		noNames     = Network{Assigned: both, Default: uplink}
		noRoute     = Network{Assigned: both, ToSeeds: byDefault(uplink)}
		retired     = Network{Assigned: both, ToSeeds: byDefault(uplink), ToPeers: working(direct(vpn))}
		complete    = Network{Assigned: both, ToSeeds: direct(vpn)}
		fullTunnel  = Network{Assigned: both, ToSeeds: byDefault(vpn), ToPeers: byDefault(vpn), Reached: true}
		publicSeed  = Network{Assigned: both, ToSeeds: append(direct(vpn), byDefault(uplink)...)}
		subnetRoute = Network{Assigned: []Address{newVPN, tunnel}, ToSeeds: direct(tunnel), ToPeers: direct(tunnel), Reached: true}
		failedOver  = Network{Assigned: []Address{uplink, backup}, ToSeeds: working(byDefault(backup))}
		behindNAT   = Network{Assigned: []Address{uplink, backup}, ToSeeds: byDefault(backup), ToPeers: byDefault(backup)}
		cutOff      = Network{Assigned: both, ToSeeds: working(direct(vpn))}
		oneSeedLeft = Network{Assigned: both, ToSeeds: append(direct(uplink), working(direct(vpn))...)}
		seedCutOff  = Network{Assigned: both, ToSeeds: toSelf(vpn), ToPeers: working(direct(vpn))}
		floating    = Network{Assigned: []Address{uplink, leased}, ToSeeds: direct(leased), ToPeers: direct(uplink)}
		fromPool    = Network{Assigned: []Address{uplink, newVPN}, ToSeeds: direct(newVPN), ToPeers: direct(uplink), Reached: true}
		alone       = Network{Assigned: []Address{leased, uplink}, ToSeeds: direct(uplink), Default: uplink}
		seedIsHere  = Network{Assigned: []Address{uplink, leased}, ToSeeds: direct(leased), Default: uplink}
		repaired    = Network{Assigned: []Address{uplink, backup}, ToPeers: byDefault(uplink), Reached: true}
		rebooted    = Network{Assigned: []Address{uplink, backup}, ToSeeds: byDefault(uplink)}
		bastion     = Network{Assigned: both, ToSeeds: direct(uplink), ToPeers: direct(vpn), Default: uplink}
		firstHost   = Network{Assigned: both, ToPeers: direct(vpn), Default: uplink}
		holdsSeed   = Network{Assigned: []Address{uplink, on("eth0", "10.0.0.1")}, ToSeeds: toSelf(on("eth0", "10.0.0.1"))}
		anchor      = on("eth0", "10.10.0.2")
		withAnchor  = Network{Assigned: []Address{uplink, anchor}, ToSeeds: direct(uplink)}
		onlyAnchor  = Network{Assigned: []Address{anchor}}
		noGateway   = Network{Assigned: []Address{anchor, uplink}}
		nextLease   = Network{Assigned: []Address{anchor, leased}, ToSeeds: direct(leased)}
		ipv6First   = Network{Assigned: []Address{on("eth0", "2001:db8::5")}}
	)
	had := func(a Address) Tracker { return Tracker{Memory: Memory{Address: a}, From: fromLastRun} }
	guessed := func(a Address) Tracker { return Tracker{Memory: Memory{Address: a, Guessed: true}, From: FromSeed} }
	type phases []struct {
		seconds int
		network Network
	}
	const hour = 3600
	for name, c := range map[string]struct {
		tracker Tracker
		phases  phases
		want    Address
		moves   int
	}{
		"the VPN comes late":          {had(vpn), phases{{5, nothing}, {50, onlyUplink}, {hour, complete}}, vpn, 0},
		"a static route comes late":   {had(vpn), phases{{hour, noRoute}, {hour, complete}}, vpn, 0},
		"one of two networks is late": {had(vpn), phases{{50, onlyLAN}, {hour, complete}}, vpn, 0},
		"the VPN never comes":         {had(vpn), phases{{65, onlyUplink}}, uplink, 1},
		"the VPN comes after an hour": {had(vpn), phases{{hour, onlyUplink}, {5, noRoute}}, vpn, 2},
		"the VPN has another address": {had(vpn), phases{{85, onlyUplink}, {hour, fromPool}}, newVPN, 2},
		"the link gets another use":   {had(vpn), phases{{85, onlyUplink}, {hour, renumbered}}, uplink, 1},
		"a lone host's lease returns": {had(uplink), phases{{25, newLease}, {hour, alone}}, uplink, 2},
		"the VPN restarts twice":      {had(vpn), phases{{50, onlyUplink}, {1, complete}, {50, onlyUplink}}, vpn, 0},
		"there is no network":         {had(vpn), phases{{hour, nothing}}, vpn, 0},
		"the first door is retired":   {had(vpn), phases{{hour, retired}}, vpn, 0},
		"the name server is down":     {had(vpn), phases{{hour, noNames}}, vpn, 0},
		"a guess yields to a link":    {guessed(uplink), phases{{5, onlyUplink}, {5, complete}}, vpn, 1},
		"a public seed":               {guessed(uplink), phases{{5, onlyUplink}, {5, publicSeed}}, vpn, 1},
		"a guess that nobody reaches": {guessed(uplink), phases{{30, retired}, {hour, noRoute}}, vpn, 1},
		"a VPN becomes the way out":   {guessed(uplink), phases{{5, onlyUplink}, {hour, fullTunnel}}, uplink, 0},
		"a VPN routes to the fleet":   {guessed(newVPN), phases{{hour, subnetRoute}}, newVPN, 0},
		"a floating seed comes here":  {guessed(uplink), phases{{5, onlyLAN}, {hour, complete}}, uplink, 0},
		"a floating address returns":  {had(leased), phases{{5, onlyLAN}, {hour, floating}}, uplink, 1},
		"the uplink fails for 12 s":   {guessed(uplink), phases{{12, failedOver}}, uplink, 0},
		"the uplink fails for good":   {guessed(uplink), phases{{30, failedOver}}, backup, 1},
		"the backup is behind NAT":    {guessed(uplink), phases{{hour, behindNAT}}, uplink, 0},
		"the former network closes":   {had(uplink), phases{{65, cutOff}, {hour, complete}}, vpn, 1},
		"both networks have a seed":   {had(uplink), phases{{65, oneSeedLeft}, {hour, noRoute}}, vpn, 1},
		"the only seed is cut off":    {had(uplink), phases{{65, seedCutOff}}, vpn, 1},
		"a direct link flaps":         {had(uplink), phases{{45, failedOver}, {5, repaired}, {45, failedOver}}, uplink, 0},
		"the uplink is repaired":      {had(uplink), phases{{70, failedOver}, {hour, repaired}}, uplink, 2},
		"a floating seed returns":     {had(leased), phases{{5, onlyLAN}, {hour, seedIsHere}}, uplink, 1},
		"it is repaired while off":    {had(uplink), phases{{70, failedOver}, {5, rebooted}}, uplink, 2},
		"a private host is silent":    {had(uplink), phases{{hour, bastion}}, uplink, 0},
		"the same without seeds":      {guessed(uplink), phases{{hour, firstHost}}, uplink, 0},
		"the host holds the seed":     {guessed(uplink), phases{{hour, holdsSeed}}, uplink, 0},
		"a second address stays":      {had(uplink), phases{{5, withAnchor}, {25, onlyAnchor}, {hour, withAnchor}}, uplink, 0},
		"the same with a new lease":   {had(uplink), phases{{5, withAnchor}, {25, onlyAnchor}, {5, nextLease}}, leased, 1},
		"the same without a gateway":  {had(uplink), phases{{5, withAnchor}, {hour, Network{Assigned: []Address{leased, anchor}}}}, leased, 1},
		"the lease is back very late": {had(uplink), phases{{5, noGateway}, {85, onlyAnchor}, {hour, noGateway}}, uplink, 2},
		"DHCP gives another address":  {had(uplink), phases{{5, newLease}}, leased, 1},
		"one sample is wrong":         {had(uplink), phases{{1, newLease}}, uplink, 0},
		"the site is renumbered":      {had(vpn), phases{{5, renumbered}}, newVPN, 1},
		"IPv6 comes before DHCP":      {had(uplink), phases{{hour, ipv6First}}, uplink, 0},
	} {
		now := time.Now()
		moves := 0
		for _, phase := range c.phases {
			for range phase.seconds {
				now = now.Add(time.Second)
				if move, isDue := c.tracker.Check(phase.network, now); isDue {
					c.tracker = Tracker{Memory: move.To, From: fromLastRun}
					moves++
				}
			}
		}
		if c.tracker.Address != c.want || moves != c.moves {
			t.Errorf("%s: the host has %v after %d moves, want %v after %d", name, c.tracker.Address, moves, c.want, c.moves)
		}
	}
}

func TestWhenAHostFollowsItsSeeds(t *testing.T) {
	public := on("eth0", "192.168.0.5")
	private := on("wg0", "10.0.0.5")
	routeTo := func(ip string, r Route) Route {
		r.To = netip.AddrPortFrom(netip.MustParseAddr(ip), 9745)
		return r
	}
	var (
		former      = routeTo("192.168.0.1", Route{Source: public, Specific: true})
		neighbor    = routeTo("192.168.0.2", Route{Source: public, Specific: true})
		rerouted    = routeTo("192.168.0.1", Route{Source: private, Specific: true, Works: true})
		repointed   = routeTo("10.0.0.1", Route{Source: private, Specific: true, Works: true})
		silent      = routeTo("10.0.0.1", Route{Source: private, Specific: true})
		behindRoute = routeTo("203.0.113.1", Route{Source: private, Works: true})
		self        = routeTo("10.0.0.5", Route{Source: private, Specific: true, ToSelf: true})
	)
	networkWith := func(seeds Routes) Network {
		return Network{Assigned: []Address{public, private}, Seeds: Seeds{Hosts: seeds.destinations()}, ToSeeds: seeds, Reached: true}
	}

	for name, c := range map[string]struct {
		before, now      Routes
		isNameUnresolved bool
		atStart, running Address
	}{
		"the seeds lead to another network": {before: Routes{former}, now: Routes{repointed}, atStart: private, running: private},
		"the first seed is added":           {before: Routes{}, now: Routes{repointed}, atStart: private, running: private},
		"the host is its only seed":         {before: Routes{former}, now: Routes{self}, atStart: private, running: private},
		"the former seed is removed":        {before: Routes{former, repointed}, now: Routes{repointed}, atStart: private, running: private},
		"the default route leads there":     {before: Routes{former}, now: Routes{behindRoute}, atStart: public, running: private},
		"the new seed is silent":            {before: Routes{former}, now: Routes{self, silent}, atStart: private, running: public},
		"a former seed remains":             {before: Routes{former}, now: Routes{repointed, former}, atStart: public, running: public},
		"the new seed is a neighbor":        {before: Routes{former}, now: Routes{neighbor}, atStart: public, running: public},
		"only the route has changed":        {before: Routes{former}, now: Routes{rerouted}, atStart: public, running: public},
		"the seeds were never recorded":     {now: Routes{repointed}, atStart: public, running: public},
		"one name is not resolved": {
			before: Routes{former, repointed}, now: Routes{repointed}, isNameUnresolved: true, atStart: public, running: public,
		},
		"a retired name remains": {
			before: Routes{former}, now: Routes{repointed}, isNameUnresolved: true, atStart: private, running: private,
		},
	} {
		tracker := Tracker{Memory: Memory{Address: public}, From: fromLastRun}
		if c.before != nil {
			tracker.Check(networkWith(c.before), time.Now())
		}
		network := networkWith(c.now)
		network.Seeds.Incomplete = c.isNameUnresolved

		restarted := tracker
		if got := restarted.Start(network).Address; got != c.atStart {
			t.Errorf("%s: the host starts with %v, want %v", name, got, c.atStart)
		}

		got := public
		tracker.Check(network, time.Now())
		if move, isDue := tracker.Check(network, time.Now().Add(time.Hour)); isDue {
			got = move.To.Address
		}
		if got != c.running {
			t.Errorf("%s: the running host has %v, want %v", name, got, c.running)
		}
	}
}
