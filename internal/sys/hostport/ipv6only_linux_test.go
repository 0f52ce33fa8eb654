//go:build realhost

package hostport

import (
	"net"
	goruntime "runtime"
	"testing"

	"golang.org/x/sys/unix"
)

func TestAListenerThatRefusesIPv4(t *testing.T) {
	goruntime.LockOSThread() // the thread ends with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	const both, onlyIPv6 = 8001, 8002
	for network, address := range map[string]string{"tcp": "[::]:8001", "tcp6": "[::]:8002"} {
		server, err := net.Listen(network, address)
		if err != nil {
			t.Fatal(err)
		}
		defer server.Close()
	}

	listeners, err := Listeners()
	if err != nil || len(listeners) != 2 {
		t.Fatalf("got %v and the error %v", listeners, err)
	}
	want := map[uint16]bool{both: false, onlyIPv6: true}
	for _, l := range listeners {
		if got := l.IsIPv6Only(); got != want[l.Address.Port()] {
			t.Errorf("%s refuses IPv4: %t", l.Address, got)
		}
	}
}
