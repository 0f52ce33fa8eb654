package lab

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/fnv"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/thread"
	"github.com/picketd/picket/internal/testkit/polltest"
	"github.com/picketd/picket/internal/testkit/sandbox"
)

// Addresses in the lab's network, 10.213.x.0/24.
const (
	lastByteBridge = 1   // of the bridge, where the registry is
	lastByteHosts  = 11  // of the first host
	lastByteHome   = 254 // of the namespace in which the lab was created
)

// linkUpTimeout is how long the bridge may take to start forwarding on a new link.
const linkUpTimeout = 20 * time.Second

func (l *Lab) netDir() string            { return filepath.Join(l.Dir, "net") }
func (l *Lab) bridgeNamespace() string   { return filepath.Join(l.netDir(), "wire") }
func (l *Lab) bridgeAddress() netip.Addr { return l.address(lastByteBridge) }
func (l *Lab) address(n byte) netip.Addr { return withLastByte(l.Network, n) }

func withLastByte(network netip.Prefix, n byte) netip.Addr {
	a := network.Addr().As4()
	a[3] = n
	return netip.AddrFrom4(a)
}

// createNetwork creates the network namespaces, the bridge, and the bridge's link to the current namespace.
func (l *Lab) createNetwork() error {
	if err := mountNamespaces(l.netDir()); err != nil {
		return err
	}
	if err := makeNamespace(l.bridgeNamespace()); err != nil {
		return err
	}
	if err := l.linkHome(); err != nil {
		return err
	}
	err := sandbox.IP(l.bridgeNamespace(),
		"link set lo up",
		// Without an address, a bridge takes one from its ports. It would change at a host's boot, and cut the others off from the registry.
		fmt.Sprintf("link add wire address %s type bridge stp_state 0 forward_delay 0", macOf(l.bridgeAddress())),
		fmt.Sprintf("addr add %s/24 dev wire", l.bridgeAddress()),
		"link set wire up",
		"link set home master wire up")
	if err == nil {
		err = l.awaitForwarding("home")
	}
	if err != nil {
		return fmt.Errorf("cannot make the wire: %w", err)
	}
	if l.options.Uplink {
		if err := l.createUplinkNetwork(); err != nil {
			return err
		}
	}
	for _, h := range l.Hosts {
		h.Address = l.address(byte(lastByteHosts + h.index))
		if err := makeNamespace(h.Namespace); err != nil {
			return err
		}
	}
	return nil
}

// linkHome links the current namespace to the bridge. It takes the first free network, starting at a hash of the directory. The link is
// named after the network, so that two labs that are created concurrently cannot take the same network.
func (l *Lab) linkHome() error {
	sum := fnv.New32a()
	sum.Write([]byte(l.Dir))
	for i := range 256 {
		third := byte(int(sum.Sum32()) + i)
		l.Network = netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 213, third, 0}), 24)
		if used, err := inUse(l.Network); err != nil {
			return err
		} else if used {
			continue
		}
		name := fmt.Sprintf("picket-lab-%d", third)
		if err := sandbox.IP("", fmt.Sprintf("link add %s address %s type veth peer name home netns %s", name, homeMAC(l.Dir), l.bridgeNamespace())); err != nil {
			if _, there := net.InterfaceByName(name); there == nil {
				continue // another lab was faster
			}
			return fmt.Errorf("cannot link the lab to this machine: %w", err)
		}
		return sandbox.IP("", fmt.Sprintf("addr add %s/24 dev %s", l.address(lastByteHome), name), fmt.Sprintf("link set %s up", name))
	}
	return errors.New("all of 10.213.0.0/16 is in use")
}

// inUse reports whether this machine has a route into a network, other than the default route.
func inUse(network netip.Prefix) (bool, error) {
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return false, fmt.Errorf("cannot list this machine's addresses: %w", err)
	}
	for _, a := range addresses {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Overlaps(network) {
			return true, nil
		}
	}
	out, err := exec.Command(sandbox.Tool("ip"), "-4", "route", "show", "to", "root", network.String()).Output()
	return len(bytes.TrimSpace(out)) > 0, err
}

// homeMAC returns the hardware address that identifies a lab's link.
func homeMAC(dir string) net.HardwareAddr {
	sum := sha256.Sum256([]byte(dir))
	return net.HardwareAddr(append([]byte{0x02}, sum[:5]...)) // 02: administered locally
}

// unlinkHome removes the link of the lab in dir from the current namespace, if it exists.
func unlinkHome(dir string) error {
	all, err := net.Interfaces()
	if err != nil {
		return fmt.Errorf("cannot list interfaces: %w", err)
	}
	var errs []error
	for _, i := range all {
		if strings.HasPrefix(i.Name, "picket-lab-") && bytes.Equal(i.HardwareAddr, homeMAC(dir)) {
			errs = append(errs, sandbox.IP("", "link delete "+i.Name))
		}
	}
	return errors.Join(errs...)
}

// connectToBridge connects a host to the bridge. The hardware address is always the same, because other hosts cache it.
func (h *Host) connectToBridge() error {
	err := sandbox.IP(h.lab.bridgeNamespace(),
		fmt.Sprintf("link add %s type veth peer name %s address %s netns %s", h.Name, FleetLink, macOf(h.Address), h.Namespace),
		fmt.Sprintf("link set %s master wire up", h.Name))
	if err != nil {
		return fmt.Errorf("cannot plug in: %w", err)
	}
	if err := sandbox.IP(h.Namespace, "link set lo up"); err != nil {
		return err
	}
	// A new namespace inherits the setting of this machine, but a new server does not forward.
	if err := sandbox.Run(h.Namespace, exec.Command("sh", "-c", "echo 0 >/proc/sys/net/ipv4/ip_forward")); err != nil {
		return fmt.Errorf("cannot turn off forwarding: %w", err)
	}
	if h.lab.options.Uplink {
		if err := h.connectUplink(); err != nil {
			return err
		}
	}
	return h.configureLink(FleetLink)
}

// RouteToBridge makes all addresses of a network local to the bridge's namespace, where RunIsolated can serve them. The hosts must be booted.
func (l *Lab) RouteToBridge(network netip.Prefix) error {
	errs := []error{sandbox.IP(l.bridgeNamespace(), fmt.Sprintf("route add local %s dev lo", network))}
	for _, h := range l.Hosts {
		errs = append(errs, sandbox.IP(h.Namespace, fmt.Sprintf("route add %s via %s", network, l.bridgeAddress())))
	}
	return errors.Join(errs...)
}

// RoutePods gives each host routes to the default pod ranges of the others. The hosts must be running.
func (l *Lab) RoutePods() error {
	return forEachHost(l.Hosts, func(h *Host) error {
		var routes []string
		for _, other := range l.Hosts {
			if other != h {
				routes = append(routes, fmt.Sprintf("route replace %s via %s", other.podRange(), other.Address))
			}
		}
		return sandbox.IP(h.Namespace, routes...)
	})
}

// awaitForwarding waits until the bridge forwards packets from a link, which starts some time after the link is up.
func (l *Lab) awaitForwarding(link string) error {
	return polltest.Poll(linkUpTimeout, func() error {
		out, err := sandbox.Output(l.bridgeNamespace(), exec.Command(sandbox.Tool("ip"), "-details", "link", "show", "dev", link))
		if err != nil || strings.Contains(out, "state forwarding") {
			return err
		}
		return fmt.Errorf("the bridge does not forward packets from %s:\n%s", link, out)
	})
}

// recreateNamespace gives a disconnected host a new network namespace, as after a boot. Cuts, losses and delays are preserved. Other
// processes in the old namespace stay there.
func (h *Host) recreateNamespace() error {
	h.filtering.Lock()
	defer h.filtering.Unlock()
	rules, err := h.listRules()
	if err != nil {
		return err
	}
	if err := removeNamespace(h.Namespace); err != nil {
		return err
	}
	if err := makeNamespace(h.Namespace); err != nil {
		return err
	}
	return errors.Join(h.setRules(rules), h.applyLag())
}

// mountNamespaces creates the directory in which network namespaces are mounted. It is an unbindable mount, because otherwise a container
// with hostPath / would keep the namespaces of every host alive.
func mountNamespaces(dir string) error {
	var m sandbox.Mounter
	m.Mount("picket-lab", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "mode=755,size=1m")
	m.Mount("", dir, "", unix.MS_UNBINDABLE, "")
	return m.Err
}

// makeNamespace makes a network namespace and mounts it at path.
func makeNamespace(path string) error {
	f, err := os.OpenFile(path, os.O_RDONLY|os.O_CREATE, 0o400)
	if err != nil {
		return err
	}
	f.Close()
	err = thread.Isolate(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		return unix.Mount("/proc/thread-self/ns/net", path, "", unix.MS_BIND, "")
	})
	if err != nil {
		return fmt.Errorf("cannot make a network namespace: %w", err)
	}
	return nil
}

func removeNamespace(path string) error {
	if err := unix.Unmount(path, unix.MNT_DETACH); err != nil {
		return fmt.Errorf("cannot unmount %s: %w", path, err)
	}
	return os.Remove(path)
}
