package network

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	cni "github.com/containernetworking/cni/pkg/types/100"
	"github.com/containernetworking/plugins/plugins/ipam/host-local/backend/allocator"
	"github.com/containernetworking/plugins/plugins/ipam/host-local/backend/disk"
	"golang.org/x/sys/unix"
)

// addressFiles stores the built-in network's reserved addresses as the host-local plugin does: one file per address, with the pod's UID.
type addressFiles struct {
	*allocator.IPAMConfig
	pods podLinks
}

func (a addressFiles) withStore(f func(*disk.Store) error) error {
	store, err := disk.New(a.Name, a.DataDir)
	if err != nil {
		return fmt.Errorf("cannot open the list of pod addresses: %w", err)
	}
	defer func() { _ = store.Close() }() // only its lock
	// The library opens that lock without O_CLOEXEC, so programs that start meanwhile would inherit it. Kernels before 5.11 lack the call.
	_ = unix.CloseRange(3, math.MaxUint32, unix.CLOSE_RANGE_CLOEXEC)
	return f(store)
}

// reserve reserves a free address of each range for a pod.
func (a addressFiles) reserve(podUID string) (list []*cni.IPConfig, err error) {
	err = a.withStore(func(store *disk.Store) error {
		if err := a.reconcileStore(store); err != nil {
			return err
		}
		for i, ranges := range a.Ranges {
			address, err := allocator.NewIPAllocator(&ranges, store, i).Get(podUID, podInterface, nil)
			if err != nil {
				return err
			}
			list = append(list, address)
		}
		return nil
	})
	return list, err
}

func (a addressFiles) reservedFor(podUID string) (list []net.IP, err error) {
	err = a.withStore(func(store *disk.Store) error {
		list = store.GetByID(podUID, podInterface)
		return nil
	})
	return list, err
}

func (a addressFiles) release(podUID string) error {
	return a.withStore(func(store *disk.Store) error {
		return allocator.NewIPAllocator(nil, store, 0).Release(podUID, podInterface)
	})
}

// inUse returns the address of each range that an interface has, or nil if one is missing.
func (a addressFiles) inUse(link podLink) (list []*cni.IPConfig) {
	for _, ranges := range a.Ranges {
		subnet := net.IPNet(ranges[0].Subnet)
		i := slices.IndexFunc(link.addresses, prefixOf(&subnet).Contains)
		if i < 0 {
			return nil
		}
		list = append(list, &cni.IPConfig{Address: net.IPNet{IP: link.addresses[i].AsSlice(), Mask: subnet.Mask}, Gateway: ranges[0].Gateway})
	}
	return list
}

// reconcileStore makes the list agree with the pods' interfaces. A power loss leaves empty files and files of pods that are gone. If the directory
// was emptied, or restored from a backup, addresses of running pods are missing or belong to other pods.
func (a addressFiles) reconcileStore(store *disk.Store) error {
	if err := store.Lock(); err != nil {
		return fmt.Errorf("cannot lock the list of pod addresses: %w", err)
	}
	defer func() { _ = store.Unlock() }() // closing unlocks too
	dir := filepath.Join(a.DataDir, a.Name)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("cannot list pod addresses: %w", err)
	}
	links, err := a.pods.listAll()
	if err != nil {
		return err
	}
	users := map[netip.Addr]string{}
	for _, uid := range slices.Sorted(maps.Keys(links)) {
		for _, address := range links[uid].addresses {
			if slices.ContainsFunc(a.Ranges, func(r allocator.RangeSet) bool { return r.Contains(address.AsSlice()) }) {
				users[address] = uid
			}
		}
	}
	var errs []error
	for _, e := range entries {
		address, err := netip.ParseAddr(e.Name())
		if err != nil {
			continue // the allocator's own files
		}
		path := filepath.Join(dir, e.Name())
		data, _ := os.ReadFile(path) // an unreadable file reserves nothing that the interfaces do not show
		holder, _, _ := strings.Cut(string(data), disk.LineBreak)
		switch user, used := users[address]; {
		case used && user == holder:
			delete(users, address)
		case used || !a.pods.hasNetNS(holder) || a.inUse(links[holder]) != nil: // otherwise the holder is being set up or removed
			errs = append(errs, os.RemoveAll(path))
		}
	}
	for address, uid := range users {
		errs = append(errs, os.WriteFile(filepath.Join(dir, address.String()), []byte(uid+disk.LineBreak+podInterface), 0o600))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("cannot repair the list of pod addresses: %w", err)
	}
	return nil
}
