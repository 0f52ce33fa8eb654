package hostinfo

import (
	"cmp"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"

	"github.com/picketd/picket/internal/sys/netif"
)

// defaultSpeed is assumed for a network interface whose speed is unknown, such as a virtual machine's or a tunnel's: 1 Gbit/s.
const defaultSpeed = 1000

// LinkSpeed returns how many bytes per second the network interface with an address can send.
func LinkSpeed(address string) int64 { return linkSpeed("/sys/class/net", interfaceOf(address)) }

func linkSpeed(dir, name string) int64 {
	return cmp.Or(physicalSpeed(filepath.Join(dir, name)), defaultSpeed) * 1_000_000 / 8
}

// physicalSpeed returns the speed of an interface in Mbit/s, or 0 if no physical device is behind it. The speed that a tun, tap or veth
// device reports is fictitious. A bond, a bridge or a VLAN has the speed of the fastest device below it.
func physicalSpeed(link string) (speed int64) {
	if _, err := os.Stat(filepath.Join(link, "device")); err == nil {
		speed, _ = strconv.ParseInt(firstLine(filepath.Join(link, "speed")), 10, 64) // unreadable or -1 if the driver does not know it
		return max(speed, 0)
	}
	lower, _ := filepath.Glob(filepath.Join(link, "lower_*"))
	for _, below := range lower {
		speed = max(speed, physicalSpeed(below))
	}
	return speed
}

func interfaceOf(address string) string {
	ip, _ := netip.ParseAddr(address)
	all, _ := netif.Addresses()
	for _, a := range all {
		if a.Addr() == ip.Unmap() {
			return a.Interface
		}
	}
	return ""
}
