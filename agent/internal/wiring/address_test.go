package wiring

import (
	"strings"
	"testing"
)

// Go asks no name server about a name in .onion, so such a name is unknown on every machine.
func TestTheAddressTowardsASeed(t *testing.T) {
	c := ClusterConfig{Join: []string{"nowhere.onion:9745", "127.0.0.1:9745"}, Profile: "local"}
	if got := FindAddress(c); got != (Address{IP: "127.0.0.1", From: FromSeed}) {
		t.Errorf("%v on one machine", got)
	}
	if c.Profile = "lan"; FindAddress(c).From == FromSeed {
		t.Error("loopback leads to no other host")
	}
}

func TestAFirstHostSeeksNoOther(t *testing.T) {
	for join, want := range map[string]bool{
		"": false, "127.0.0.1:9745": false, "localhost:9745": false, "127.0.0.1:9745 localhost:9745": false,
		"127.0.0.1:9746": true, "127.0.0.1:9745 192.0.2.7:9745": true, "127.0.0.1:9745 nowhere.onion:9745": true, "nowhere.onion:9745": true,
	} {
		c := Config{Cluster: ClusterConfig{Join: strings.Fields(join), Profile: "local", Bind: "0.0.0.0:9745"}}
		c.address = FindAddress(c.Cluster)
		if got := c.joinsOtherHosts(); got != want {
			t.Errorf("%q: %t", join, got)
		}
	}
}

func TestWhenAHostHasMoved(t *testing.T) {
	for _, c := range []struct {
		was, now Address
		gone     bool
		want     bool
		why      string
	}{
		{Address{IP: "127.0.0.1", From: FromInterface}, Address{IP: "10.0.0.5", From: FromSeed}, false, true, "the network came after the agent"},
		{Address{IP: "127.0.0.1", From: FromInterface}, Address{IP: "172.17.0.1", From: FromInterface}, false, false, "a bridge is no way to anybody"},
		{Address{IP: "192.168.0.5", From: fromDefaultRoute}, Address{IP: "10.0.0.5", From: FromSeed}, false, true, "the name server came after the agent"},
		{Address{IP: "10.0.0.5", From: fromDefaultRoute}, Address{IP: "10.0.0.5", From: FromSeed}, false, false, "it was right"},
		{Address{IP: "10.0.0.5", From: FromSeed}, Address{IP: "10.0.0.9", From: FromSeed}, true, true, "DHCP gave it another address"},
		{Address{IP: "10.0.0.5", From: FromSeed}, Address{IP: "192.168.0.5", From: FromSeed}, false, true, "the routes to all seeds have changed"},
		{Address{IP: "10.0.0.5", From: FromInterface}, Address{IP: "10.0.0.9", From: FromInterface}, true, true, "a single host without a default route got another address"},
		{Address{IP: "10.0.0.5", From: fromDefaultRoute}, Address{IP: "10.0.0.9", From: FromInterface}, true, true, "a single host got another address and no route"},
		{Address{IP: "10.0.0.5", From: fromDefaultRoute}, Address{IP: "172.17.0.1", From: FromInterface}, false, false, "only the default route is gone"},
		{Address{IP: "10.0.0.5", From: FromSeed}, Address{IP: "172.17.0.1", From: FromInterface}, true, false, "a bridge does not lead to the fleet"},
		{Address{IP: "10.0.0.5", From: FromSeed}, Address{IP: "127.0.0.1", From: FromInterface}, true, false, "the network is gone, and may come back as it was"},
	} {
		if got := c.was.replacedBy(c.now, c.gone); got != c.want {
			t.Errorf("%v, then %v: moved is %v, but %s", c.was, c.now, got, c.why)
		}
	}
}
