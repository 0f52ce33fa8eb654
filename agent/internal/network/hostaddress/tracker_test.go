package hostaddress

import (
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func on(link, ip string) Address { return Address{IP: netip.MustParseAddr(ip), Interface: link} }

func TestWhenAHostGivesUpItsAddress(t *testing.T) {
	uplink, vpn, leased := on("eth0", "192.168.0.5"), on("wg0", "10.0.0.5"), on("eth0", "192.168.0.9")
	var (
		nothing     = Network{}
		onlyUplink  = Network{Assigned: []Address{uplink}, Routes: []Route{{Source: uplink}}}
		newLease    = Network{Assigned: []Address{leased}, Routes: []Route{{Source: leased}}}
		noNames     = Network{Assigned: []Address{uplink, vpn}}
		noRoute     = Network{Assigned: []Address{uplink, vpn}, Routes: []Route{{Source: uplink}}}
		complete    = Network{Assigned: []Address{uplink, vpn}, Routes: []Route{{Source: vpn, Specific: true}}}
		fullTunnel  = Network{Assigned: []Address{uplink, vpn}, Routes: []Route{{Source: vpn}}}
		seedsOnBoth = Network{Assigned: []Address{uplink, vpn}, Routes: []Route{{Source: uplink, Specific: true}, {Source: vpn, Specific: true}}}
		onlyLAN     = Network{Assigned: []Address{uplink}, Routes: []Route{{Source: uplink, Specific: true}}}
		oneName     = Network{Assigned: []Address{uplink, vpn}, Routes: onlyLAN.Routes, Unresolved: true}
		publicSeed  = Network{Assigned: []Address{uplink, vpn}, Routes: []Route{{Source: vpn, Specific: true}, {Source: uplink}}}
		ownSeed     = Network{Assigned: []Address{uplink, vpn}, Routes: []Route{{Source: vpn, Specific: true, ToSelf: true}}}
		ipv6First   = Network{Assigned: []Address{on("eth0", "2001:db8::5")}}
	)
	type check struct {
		at      time.Duration
		network Network
		want    Verdict
	}
	for name, c := range map[string]struct {
		had    Address
		checks []check
	}{
		"the VPN comes late":           {vpn, []check{{0, nothing, Awaited}, {time.Second, onlyUplink, Awaited}, {3 * time.Second, complete, Confirmed}}},
		"a static route comes late":    {vpn, []check{{0, noRoute, Awaited}, {3 * time.Second, complete, Confirmed}}},
		"the VPN never comes":          {vpn, []check{{0, onlyUplink, Awaited}, {time.Minute, onlyUplink, Outdated}}},
		"the VPN restarts twice":       {vpn, []check{{0, onlyUplink, Awaited}, {time.Second, complete, Confirmed}, {time.Hour, onlyUplink, Awaited}}},
		"a guess yields to a route":    {uplink, []check{{0, onlyUplink, Confirmed}, {time.Second, complete, Outdated}}},
		"the default route changes":    {uplink, []check{{0, onlyUplink, Confirmed}, {time.Second, fullTunnel, Outdated}}},
		"the seeds have moved":         {uplink, []check{{0, complete, Awaited}, {time.Minute, complete, Outdated}}},
		"one of two networks is late":  {vpn, []check{{0, onlyLAN, Awaited}, {3 * time.Second, seedsOnBoth, Confirmed}}},
		"one lookup fails":             {vpn, []check{{0, oneName, Awaited}, {time.Hour, oneName, Awaited}}},
		"a public seed":                {uplink, []check{{0, onlyUplink, Confirmed}, {time.Second, publicSeed, Outdated}}},
		"the only door's link is late": {uplink, []check{{0, onlyUplink, Confirmed}, {time.Second, ownSeed, Outdated}}},
		"a floating seed comes here":   {uplink, []check{{0, onlyLAN, Confirmed}, {time.Second, ownSeed, Awaited}, {time.Hour, ownSeed, Awaited}}},
		"DHCP gives another address":   {uplink, []check{{0, newLease, Outdated}}},
		"IPv6 comes before DHCP":       {uplink, []check{{0, ipv6First, Awaited}}},
		"the name server is down":      {vpn, []check{{0, noNames, Awaited}, {time.Hour, noNames, Awaited}}},
		"seeds on two networks":        {vpn, []check{{0, seedsOnBoth, Confirmed}}},
	} {
		tracker, boot := Tracker{Address: c.had}, time.Now()
		for _, step := range c.checks {
			if got := tracker.Check(step.network, boot.Add(step.at)); got != step.want {
				t.Errorf("%s: after %s the verdict is %d, want %d", name, step.at, got, step.want)
			}
		}
	}
}

func TestAnAddressIsKeptForTheNextStart(t *testing.T) {
	f := File(filepath.Join(t.TempDir(), "address.json"))
	seeds := filepath.Join(t.TempDir(), "seeds")
	join := []string{"file:" + seeds}
	if a, err := f.Load(join); err != nil || a.Address.IP.IsValid() {
		t.Errorf("without a file: %v, %v", a, err)
	}
	if err := os.WriteFile(string(f), []byte(`{"ip":"10.0.`), 0o600); err != nil {
		t.Fatal(err)
	}
	if a, err := f.Load(join); err == nil {
		t.Errorf("a damaged file has %v", a)
	}
	want := Tracker{Address: on("wg0", "10.0.0.5"), OnlyDefault: true}
	if err := f.Save(want, join); err != nil {
		t.Fatal(err)
	}
	if got, err := f.Load(join); err != nil || got != want {
		t.Errorf("got %v, %v", got, err)
	}
	if err := os.WriteFile(seeds, []byte("192.168.0.1:9745\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := f.Load(join); err != nil || got.Address.IP.IsValid() {
		t.Errorf("with other seeds: %v, %v", got, err)
	}
}
