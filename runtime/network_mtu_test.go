//go:build realhost

package runtime_test

import (
	"bytes"
	"fmt"
	"net"
	"testing"
	"time"
)

// Pods have the MTU of the host's uplink, or the configured one: new pods at once, running pods after a pulse.
func TestPodMTU(t *testing.T) {
	if !inside(t) {
		return
	}
	world := aWorld(t)
	run(t, "ip", "link", "set", "uplink", "mtu", "1400") // the other end keeps 1500: larger packets are lost, and nobody is notified
	h := newNetHost(t)
	first := aPod()
	h.setUp(first)
	mtus := func(uid string, want int) error {
		var pod *net.Interface
		if err := inNetwork(h.path(uid, "net"), func() (err error) { pod, err = net.InterfaceByName("eth0"); return err }); err != nil {
			return err
		}
		if bridge := must(net.InterfaceByName(h.config.BridgeName())); pod.MTU != want || bridge.MTU != want {
			return fmt.Errorf("the pod has MTU %d and the bridge %d, want %d", pod.MTU, bridge.MTU, want)
		}
		return nil
	}
	if err := mtus(first.UID, 1400); err != nil {
		t.Fatal(err)
	}
	download := string(bytes.Repeat([]byte("x"), 100_000))
	serve(t, world, ":80", download)
	in(t, h.path(first.UID, "net"), func() error { return expect("192.0.2.2:80", download) })

	for _, c := range []struct {
		change string
		want   int
	}{
		{"ip link set uplink mtu 9000", 9000},
		{"ip link add small mtu 1300 up type veth && ip link set veth0 up && ip addr add 203.0.113.1/24 dev small", 1300}, // no default route
		{"ip route add default via 192.0.2.2", 9000},
		{"ip route change default via 192.0.2.2 mtu 1450", 1450},
		{"ip link del small && ip link set uplink down", 1450},
	} {
		run(t, "sh", "-c", c.change)
		p := aPod()
		h.setUp(p)
		if err := mtus(p.UID, c.want); err != nil {
			t.Errorf("after %s: %v", c.change, err)
		}
		h.tearDown(p.UID)
	}
	h.config.Pulse = 50 * time.Millisecond
	h.reopen()
	run(t, "ip", "link", "set", "uplink", "mtu", "1380", "up")
	eventually(t, func() error { return mtus(first.UID, 1380) })
	h.config.PodMTU = 1280
	h.reopen()
	eventually(t, func() error { return mtus(first.UID, 1280) })
}
