package health

import (
	"net"
	"strings"
	"sync/atomic"
	"testing"
)

func TestClusterDNS(t *testing.T) {
	const noSuchName, refused = 3, 5
	server, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	var code atomic.Uint32
	go func() {
		packet := make([]byte, 512)
		for n, client, err := server.ReadFrom(packet); err == nil; n, client, err = server.ReadFrom(packet) {
			packet[2], packet[3] = packet[2]|0x80, byte(code.Load()) // the query becomes its response
			_, _ = server.WriteTo(packet[:n], client)
		}
	}()
	_, port, _ := net.SplitHostPort(server.LocalAddr().String())
	check := ClusterDNS{Servers: []string{"127.0.0.1"}, Domain: "cluster.local", Port: port}
	for i, step := range []struct {
		code  uint32
		fails bool
	}{{refused, false}, {refused, false}, {refused, true}, {noSuchName, false}, {refused, false}} {
		code.Store(step.code)
		if err := check.Check(t.Context()); (err != nil) != step.fails || err != nil && !strings.Contains(err.Error(), "runtime.clusterDNS 127.0.0.1") {
			t.Errorf("check %d: %v", i, err)
		}
	}
}
