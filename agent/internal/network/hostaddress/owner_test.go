package hostaddress

import (
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// pingedFleet has the addresses of this host that each other host reaches.
type pingedFleet struct {
	advertised netip.Addr
	reaches    map[netip.AddrPort][]Address
}

func (pingedFleet) Peers() []netip.AddrPort { return nil } // the test's network has the routes

func (f pingedFleet) ReachesHost(hosts []netip.AddrPort) bool {
	return f.WouldReach(f.advertised, hosts)
}

func (f pingedFleet) WouldReach(ip netip.Addr, hosts []netip.AddrPort) bool {
	return slices.ContainsFunc(hosts, func(host netip.AddrPort) bool {
		return slices.ContainsFunc(f.reaches[host], func(a Address) bool { return a.IP == ip })
	})
}

func TestWhoseAnswersDecide(t *testing.T) {
	public := on("eth0", "192.168.0.5")
	private := on("wg0", "10.0.0.5")
	seed := netip.MustParseAddrPort("10.0.0.1:9745")
	publicPeer := netip.MustParseAddrPort("192.168.0.7:9745")
	privatePeer := netip.MustParseAddrPort("10.0.0.8:9745")

	readNetwork := func(netip.Addr, []netip.AddrPort) Network {
		return Network{
			Assigned: []Address{public, private},
			Seeds:    Seeds{Hosts: []netip.AddrPort{seed}},
			ToSeeds:  Routes{{To: seed, Source: private, Specific: true}},
			ToPeers:  Routes{{To: publicPeer, Source: public}, {To: privatePeer, Source: private}},
		}
	}

	type reaches = map[netip.AddrPort][]Address
	for name, c := range map[string]struct {
		reaches reaches
		want    Address
	}{
		"the seed reaches both addresses":       {reaches{seed: {public, private}}, public},
		"the seed reaches the other address":    {reaches{seed: {private}}, private},
		"a peer is left behind too":             {reaches{seed: {private}, publicPeer: {public}}, private},
		"the seed is down":                      {reaches{publicPeer: {public}, privatePeer: {private}}, public},
		"only a peer reaches the other address": {reaches{privatePeer: {private}}, private},
		"no host answers":                       {reaches{}, public},
	} {
		synctest.Test(t, func(t *testing.T) {
			host := Host{
				File:        File(filepath.Join(t.TempDir(), "address.json")),
				Log:         slog.New(slog.DiscardHandler),
				Join:        func() []string { return []string{"door:9745"} },
				ReadNetwork: readNetwork,
			}
			if err := host.File.Save(Memory{Address: public}, host.Join()); err != nil {
				t.Fatal(err)
			}

			owner := NewOwner(host, pingedFleet{advertised: public.IP, reaches: c.reaches}, host.Start())
			var exit error
			for began := time.Now(); exit == nil && time.Since(began) < 2*time.Minute; time.Sleep(10 * time.Second) {
				exit = owner.Check(t.Context())
			}

			next := host.Start()
			wantsExit := c.want != public
			if next.IP != c.want.IP.String() || (exit != nil) != wantsExit {
				t.Errorf("%s: the next run has %s after the error %v, want %s", name, next.IP, exit, c.want.IP)
			}
		})
	}
}
