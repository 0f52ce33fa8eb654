package health

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/fstest"
)

func TestCheckNeighborTable(t *testing.T) {
	sysctl := fstest.MapFS{"net/ipv4/neigh/default/gc_thresh3": {Data: []byte("1024\n")}}
	for _, c := range []struct {
		network string
		hosts   int
		sysctl  fstest.MapFS
		want    string
	}{
		{"10.0.0.0/16", 819, sysctl, "<nil>"},
		{"10.0.0.0/16", 820, sysctl, "gc_thresh2=2048 net.ipv4.neigh.default.gc_thresh3=4096"},
		{"10.0.0.0/16", 5000, sysctl, "gc_thresh3=16384"},
		{"10.0.0.0/24", 5000, sysctl, "<nil>"}, // the other hosts are behind a router
		{"10.0.0.0/16", 5000, nil, "<nil>"},
	} {
		_, own, _ := net.ParseCIDR(c.network)
		var hosts []netip.Addr
		for at := netip.MustParseAddr("10.0.0.1"); len(hosts) < c.hosts; at = at.Next() {
			hosts = append(hosts, at)
		}
		if got := fmt.Sprint(CheckNeighborTable(c.sysctl, []net.Addr{own}, hosts)); !strings.Contains(got, c.want) {
			t.Errorf("%d hosts beside %s: got %s, want %s", c.hosts, c.network, got, c.want)
		}
	}
}
