package health

import (
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// CheckNeighborTable returns an error if the hosts on this host's own networks could fill four fifths of the kernel's neighbor table. An agent
// contacts every host in time, and the kernel drops packets when the table is full. sysctl is /proc/sys.
func CheckNeighborTable(sysctl fs.FS, own []net.Addr, hosts []netip.Addr) error {
	adjacent := map[string]int{}
	for _, host := range hosts {
		isAdjacent := func(a net.Addr) bool { n, ok := a.(*net.IPNet); return ok && n.Contains(host.AsSlice()) }
		switch {
		case !slices.ContainsFunc(own, isAdjacent):
		case host.Is4():
			adjacent["ipv4"]++
		default:
			adjacent["ipv6"]++
		}
	}
	for _, family := range []string{"ipv4", "ipv6"} {
		text, _ := fs.ReadFile(sysctl, "net/"+family+"/neigh/default/gc_thresh3") // only the first network namespace has it
		limit, err := strconv.Atoi(strings.TrimSpace(string(text)))
		if err != nil || 5*adjacent[family] <= 4*limit {
			continue
		}
		enough := 4 * limit // the message must not change with each host that joins
		for enough < 2*adjacent[family] {
			enough *= 2
		}
		key := "net." + family + ".neigh.default.gc_thresh"
		return fmt.Errorf("more than %d hosts of the fleet are on this host's network, and the kernel drops packets when its table of %d neighbors "+
			"is full. Run sysctl %s2=%d %s3=%d, and add these settings to /etc/sysctl.d", 4*limit/5, limit, key, enough/2, key, enough)
	}
	return nil
}
