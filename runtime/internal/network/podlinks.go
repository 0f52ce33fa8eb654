package network

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/prometheus/procfs"
	"github.com/vishvananda/netlink"

	"github.com/picketd/picket/internal/sys/thread"
	"github.com/picketd/picket/runtime/internal/namespace"
)

// podLinks reads the pods' interfaces from the kernel. Unlike the files in Config.Dir, these cannot be lost or outdated while a pod runs.
type podLinks struct{ namespaces *namespace.Dir }

// podLink is a pod's interface.
type podLink struct {
	mtu       int
	addresses []netip.Addr
	subnets   []netip.Prefix // of the addresses, except link-local ones
	port      netlink.Link   // the other end, on the host
}

func (l podLink) hasAll(subnets []netip.Prefix) bool {
	return !slices.ContainsFunc(subnets, func(subnet netip.Prefix) bool { return !slices.Contains(l.subnets, subnet) })
}

func (p podLinks) hasNetNS(podUID string) bool {
	return namespace.IsUID(podUID) && namespace.Check(p.namespaces.Paths(podUID).Net) == nil
}

// listAll returns the interfaces by the pod's uid. Pods without a veth pair to the host are missing.
func (p podLinks) listAll() (map[string]podLink, error) {
	entries, err := os.ReadDir(p.namespaces.Path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot list pods: %w", err)
	}
	var uids []string
	for _, e := range entries {
		uids = append(uids, e.Name())
	}
	return p.listFor(uids...)
}

// listFor is like listAll for the given pods.
func (p podLinks) listFor(podUIDs ...string) (map[string]podLink, error) {
	links, ports := map[string]podLink{}, map[string]int{}
	err := thread.Isolate(func() error { // one thread visits all pods
		for _, uid := range podUIDs {
			if !p.hasNetNS(uid) {
				continue
			}
			link, port, err := readLink(p.namespaces.Paths(uid).Net)
			if err != nil && p.hasNetNS(uid) {
				return fmt.Errorf("cannot read the interface of pod %s: %w", uid, err)
			}
			links[uid], ports[uid] = link, port
		}
		return nil
	})
	for uid, link := range links {
		link.port, _ = netlink.LinkByIndex(ports[uid])
		if link.port == nil {
			delete(links, uid)
			continue
		}
		links[uid] = link
	}
	return links, err
}

// readLink moves the thread into a network namespace. It returns the pod's interface and the index of its other end, or 0 if there is none.
func readLink(netns string) (link podLink, port int, err error) {
	if err := thread.EnterNetwork(netns); err != nil {
		return podLink{}, 0, err
	}
	eth, err := netlink.LinkByName(podInterface)
	if errors.As(err, &netlink.LinkNotFoundError{}) || (err == nil && eth.Type() != "veth") {
		return podLink{}, 0, nil
	}
	if err != nil {
		return podLink{}, 0, err
	}
	addresses, err := (&net.Interface{Index: eth.Attrs().Index}).Addrs()
	for _, a := range addresses {
		address := prefixOf(a.(*net.IPNet))
		link.addresses = append(link.addresses, address.Addr())
		if address.Addr().IsGlobalUnicast() && !address.IsSingleIP() && !slices.Contains(link.subnets, address.Masked()) {
			link.subnets = append(link.subnets, address.Masked())
		}
	}
	link.mtu = eth.Attrs().MTU
	return link, eth.Attrs().ParentIndex, err
}

// setMTU changes both ends of a pod's interface. It is no error if the pod is removed meanwhile.
func (p podLinks) setMTU(podUID string, link podLink, mtu int) error {
	err := netlink.LinkSetMTU(link.port, mtu)
	if err == nil {
		err = thread.InNetwork(p.namespaces.Paths(podUID).Net, func() error {
			return netlink.LinkSetMTU(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: podInterface}}, mtu)
		})
	}
	if _, gone := netlink.LinkByIndex(link.port.Attrs().Index); gone != nil {
		return nil
	}
	return err
}

// Interface has the counters of a pod's network interface.
type Interface struct {
	Name string

	ReceivedBytes, ReceivedPackets, ReceivedErrors, ReceivedDropped uint64
	SentBytes, SentPackets, SentErrors, SentDropped                 uint64
}

// Traffic returns the interfaces of pods, without loopback, by the pod's uid. Pods that have no network of their own are missing.
func (n *Network) Traffic(podUIDs []string) map[string][]Interface {
	all := map[string][]Interface{}
	_ = thread.Isolate(func() error { // one thread visits all pods
		fs, err := procfs.NewFS("/proc/thread-self")
		if err != nil {
			return err
		}
		for _, uid := range podUIDs {
			if path := n.namespaces.Paths(uid).Net; thread.EnterNetwork(path) != nil {
				continue
			}
			if devices, err := fs.NetDev(); err == nil {
				all[uid] = interfacesOf(devices)
			}
		}
		return nil
	})
	return all
}

func interfacesOf(devices procfs.NetDev) (list []Interface) {
	for name, d := range devices {
		if name != "lo" {
			list = append(list, Interface{name, d.RxBytes, d.RxPackets, d.RxErrors, d.RxDropped, d.TxBytes, d.TxPackets, d.TxErrors, d.TxDropped})
		}
	}
	slices.SortFunc(list, func(a, b Interface) int { return strings.Compare(a.Name, b.Name) })
	return list
}
