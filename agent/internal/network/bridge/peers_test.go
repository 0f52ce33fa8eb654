//go:build realhost

package bridge

import (
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/resolvconf"
	"github.com/picketd/picket/internal/sys/thread"
)

func TestNameServersAndSeedsArePeers(t *testing.T) {
	file := filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(file, []byte("nameserver 10.88.0.1\nnameserver 10.88.0.53\nnameserver 192.0.2.53\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	ranges := &Ranges{Join: func() []string { return []string{"10.88.3.4:9745", "192.0.2.1:9745"} }}
	want := map[netip.Addr]string{
		netip.MustParseAddr("10.88.0.1"): "a name server", netip.MustParseAddr("10.88.0.53"): "a name server",
		netip.MustParseAddr("10.88.3.4"): "a host in cluster.join",
	}
	check := func(when string) {
		if got := ranges.Get().Peers(netip.MustParsePrefix("10.88.0.0/16")); !maps.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", when, got, want)
		}
	}
	err := thread.Isolate(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_NEWNET); err != nil {
			return err
		}
		if err := unix.Mount("", "/", "", unix.MS_PRIVATE|unix.MS_REC, ""); err != nil {
			return err
		}
		if err := unix.Mount(file, resolvconf.Path, "", unix.MS_BIND, ""); err != nil {
			return err
		}
		check("without a DNS cache")
		cache, err := net.ListenPacket("udp", ":53")
		if err != nil {
			return err
		}
		delete(want, netip.MustParseAddr("10.88.0.1"))
		check("with a DNS cache on the host")
		return cache.Close()
	})
	if err != nil {
		t.Fatal(err)
	}
}
