package hostport

import (
	"net"
	"net/netip"
	"slices"
	"testing"
)

func TestOnlyListeningSocketsAreListed(t *testing.T) {
	server, err := net.Listen("tcp", "127.0.0.53:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	packets, err := net.ListenPacket("udp", "127.0.0.54:0")
	if err != nil {
		t.Fatal(err)
	}
	defer packets.Close()
	listens := map[net.Addr]bool{server.Addr(): true, packets.LocalAddr(): true}
	for _, to := range []net.Addr{server.Addr(), packets.LocalAddr()} {
		client, err := net.Dial(to.Network(), to.String())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		listens[client.LocalAddr()] = false
	}
	all, err := Listeners()
	if err != nil {
		t.Fatal(err)
	}
	for address, want := range listens {
		got := slices.ContainsFunc(all, func(l Listener) bool {
			return l.Protocol == address.Network() && l.Address.String() == address.String()
		})
		if got != want {
			t.Errorf("%s %s is listed: %t, want %t", address.Network(), address, got, want)
		}
	}
}

func TestRelation(t *testing.T) {
	for _, c := range []struct {
		listener, protocol, hostIP string
		want                       Relation
	}{
		{"127.0.0.53:53", "UDP", "", Beside},
		{"127.0.0.1:53", "udp", "0.0.0.0", Beside},
		{"[::1]:53", "udp", "::", Beside},
		{"127.0.0.53:53", "udp", "127.0.0.1", Unrelated},
		{"127.0.0.53:53", "udp", "127.0.0.53", Conflict},
		{"0.0.0.0:53", "udp", "", Conflict},
		{"0.0.0.0:53", "tcp", "", Unrelated},
		{"0.0.0.0:54", "udp", "", Unrelated},
		{"0.0.0.0:53", "udp", "192.0.2.1", Conflict},
		{"0.0.0.0:53", "udp", "2001:db8::1", Unrelated},
		{"[::]:53", "udp", "192.0.2.1", Conflict},
		{"192.0.2.1:53", "udp", "", Conflict},
		{"192.0.2.1:53", "udp", "192.0.2.2", Unrelated},
	} {
		l := Listener{Protocol: "udp", Address: netip.MustParseAddrPort(c.listener)}
		if got := l.RelationTo(c.protocol, c.hostIP, 53); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
