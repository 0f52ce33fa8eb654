//go:build realhost

package netif

import (
	"fmt"
	"net"
	"os/exec"
	goruntime "runtime"
	"testing"

	"golang.org/x/sys/unix"
)

func TestAddressesAreThoseOfPackageNet(t *testing.T) {
	goruntime.LockOSThread() // the thread ends with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	const setup = `ip link set lo up
		ip address add 10.1.0.5/16 dev lo label lo:alias
		ip address add 10.8.0.6 peer 10.8.0.5 dev lo
		ip address add 10.9.0.6 peer 10.9.0.0/24 dev lo
		ip address add fd01::1 peer fd01::2/64 dev lo`
	if out, err := exec.Command("sh", "-ec", setup).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	want, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	got, err := InterfaceAddrs()
	if err != nil || fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %v and the error %v, want %v", got, err, want)
	}
}
