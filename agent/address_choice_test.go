package agent

import (
	"strings"
	"testing"

	"github.com/picketd/picket/agent/internal/network/hostaddress"
)

// Go asks no name server about a name in .onion, so such a name is unknown on every machine.
func TestTheAddressTowardsASeed(t *testing.T) {
	c := ClusterConfig{Join: []string{"nowhere.onion:9745", "127.0.0.1:9745"}, Profile: "local"}
	if got := RealPlatform().network(c).Choose(); got != (hostaddress.Choice{IP: "127.0.0.1", From: hostaddress.FromSeed}) {
		t.Errorf("%v on one machine", got)
	}
	if c.Profile = "lan"; RealPlatform().network(c).Choose().From == hostaddress.FromSeed {
		t.Error("loopback leads to no other host")
	}
}

func TestAFirstHostSeeksNoOther(t *testing.T) {
	for join, want := range map[string]bool{
		"": false, "127.0.0.1:9745": false, "localhost:9745": false, "127.0.0.1:9745 localhost:9745": false,
		"127.0.0.1:9746": true, "127.0.0.1:9745 192.0.2.7:9745": true, "127.0.0.1:9745 nowhere.onion:9745": true, "nowhere.onion:9745": true,
	} {
		c := Config{Cluster: ClusterConfig{Join: strings.Fields(join), Profile: "local", Bind: "0.0.0.0:9745"}}
		c.address = RealPlatform().network(c.Cluster).Choose()
		if got := c.joinsOtherHosts(); got != want {
			t.Errorf("%q: %t", join, got)
		}
	}
}
