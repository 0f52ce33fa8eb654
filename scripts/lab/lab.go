package lab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/runtime/runtimetest"
)

// maxHosts is limited by the addresses of the lab's /24 network.
const maxHosts = lastByteHome - lastByteHosts

// maxConcurrent is the number of hosts that boot or are removed at a time.
const maxConcurrent = 8

// Options configure a lab. The zero value is valid.
type Options struct {
	// Binaries is the directory of picketd, picket and picket-logger. If empty, Programs builds them. Host.Install overrides them for one
	// host.
	Binaries string
	// Labels returns the labels of host i, counted from 0. If nil, even hosts get disktype=ssd, and the zones are a, b, c in turn.
	Labels func(i int) map[string]string
	// Config may change host i's configuration before it is written: keys are those of picketd.yaml with a dot between section
	// and key, such as "cluster.reapAfter" and "node.taints"; values are what the file would hold.
	Config func(i int, config map[string]any)
	// NoDoor reports whether host i is a plain host. If nil, all hosts are doors.
	NoDoor func(i int) bool
	// Standalone reports whether host i starts as after the installation of the package: without certificates, cluster.name and
	// cluster.join, and with the default addresses. It is for picket init and picket join. If nil, all hosts are in the lab's fleet.
	Standalone func(i int) bool
	// Unraised gives the fleet an authority without a level, as the first release did. It is for tests of upgrades.
	Unraised bool
	// PrivateCNI gives each host its own /etc/cni, /opt/cni and /var/lib/cni, and its own /run, which a crash empties. The lab's process
	// then does not see the host's mounts. Hosts also get a default route, from which network plugins choose their interface.
	PrivateCNI bool
	// Uplink gives each host a second network with the default route. The agents listen on all addresses, and find their own address. Cuts,
	// losses and delays affect only the fleet's network.
	Uplink bool
	// Profile is cluster.profile; empty is lan.
	Profile string
	// Log, if not nil, receives a line for each event in the lab.
	Log io.Writer
}

// Lab is a fleet of hosts. Its methods may be called from several goroutines.
type Lab struct {
	Dir     string
	Hosts   []*Host
	Network netip.Prefix // of the bridge
	// Registry serves busybox and pushed images. It is nil after Open.
	Registry *runtimetest.Registry
	// Authority issues further certificates of the fleet. It is nil after Open.
	Authority *pki.Authority

	options Options
	lock    *os.File // nil after Open
	gossip  pki.GossipKeys
	admin   pki.Pair
	logging sync.Mutex
}

// record is the content of lab.json.
type record struct {
	Network  netip.Prefix `json:"network"`
	Hosts    int          `json:"hosts"`
	Binaries string       `json:"binaries"`
}

// New creates a lab of n hosts in dir, or in a temporary directory if dir is empty, without starting them. It removes the leftovers of
// earlier labs in dir and in temporary directories, and fails if dir is in use. dir must be short, because it contains unix sockets.
func New(dir string, n int, options Options) (l *Lab, err error) {
	if n < 1 || n > maxHosts {
		return nil, fmt.Errorf("cannot make a lab of %d hosts: 1 to %d", n, maxHosts)
	}
	dir, lock, err := createAndLock(dir)
	if err != nil {
		return nil, err
	}
	l = &Lab{Dir: dir, options: options, lock: lock}
	defer func() {
		if err != nil {
			l, err = nil, errors.Join(err, l.Close())
		}
	}()
	if err := removeLeftovers(dir); err != nil {
		return l, fmt.Errorf("cannot remove what an earlier lab left: %w", err)
	}
	if l.options.Binaries == "" {
		l.options.Binaries, err = Programs()
		if err != nil {
			return l, err
		}
	}
	for i := range n {
		l.Hosts = append(l.Hosts, newHost(l, i))
	}
	return l, l.provision()
}

// provision creates the network, the registry, the PKI and the files of the hosts.
func (l *Lab) provision() error {
	if err := l.createNetwork(); err != nil {
		return err
	}
	r := record{Network: l.Network, Hosts: len(l.Hosts), Binaries: l.options.Binaries}
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(l.Dir, "lab.json"), text, 0o600); err != nil {
		return err
	}
	if err := l.serveImages(); err != nil {
		return err
	}
	if err := l.initPKI(); err != nil {
		return err
	}
	for _, h := range l.Hosts {
		if err := h.provision(); err != nil {
			return fmt.Errorf("cannot make %s: %w", h.Name, err)
		}
	}
	return nil
}

// serveImages starts the registry and writes the hosts.toml that points to it.
func (l *Lab) serveImages() (err error) {
	l.Registry, err = runtimetest.NewRegistryIn(l.bridgeNamespace(), netip.AddrPortFrom(l.bridgeAddress(), 5000).String())
	if err != nil {
		return err
	}
	image, err := runtimetest.Image{}.Build()
	if err != nil {
		return err
	}
	return errors.Join(l.Registry.Push("busybox", image), l.Registry.WriteHosts(l.imageHosts(), "docker.io"))
}

// Serve makes the lab's registry stand in for the registry of a full image name, and pushes the image unless it is nil.
func (l *Lab) Serve(name string, image v1.Image) error {
	registry, _, _ := strings.Cut(name, "/")
	if err := l.Registry.WriteHosts(l.imageHosts(), registry); err != nil || image == nil {
		return err
	}
	return l.Registry.Push(name, image)
}

func (l *Lab) imageHosts() string { return filepath.Join(l.Dir, "certs.d") }

// initPKI creates the fleet's authority and the administrator's certificate.
func (l *Lab) initPKI() (err error) {
	now := time.Now()
	level := uint(fleetlevel.Known)
	if l.options.Unraised {
		level = 0
	}
	l.Authority, l.gossip, err = pki.InitFleet(filepath.Join(l.Dir, "pki"), fleetName, level, now)
	if err != nil {
		return err
	}
	l.admin, err = l.Authority.IssueUser(pki.User{Name: "admin", Role: pki.Admin}, now)
	return err
}

// Open opens a lab that another process owns. The caller can cut and mend links and send requests to hosts, but cannot start or stop hosts.
func Open(dir string) (*Lab, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(filepath.Join(dir, "lab.json"))
	if err != nil {
		return nil, fmt.Errorf("cannot find a lab: %w", err)
	}
	var r record
	if err := json.Unmarshal(text, &r); err != nil {
		return nil, fmt.Errorf("cannot read %s/lab.json: %w", dir, err)
	}
	l := &Lab{Dir: dir, Network: r.Network, options: Options{Binaries: r.Binaries}}
	for i := range r.Hosts {
		l.Hosts = append(l.Hosts, newHost(l, i))
	}
	return l, nil
}

// Host finds a host by its name.
func (l *Lab) Host(name string) (*Host, error) {
	for _, h := range l.Hosts {
		if h.Name == name {
			return h, nil
		}
	}
	return nil, fmt.Errorf("there is no host %q: %s to %s", name, l.Hosts[0].Name, l.Hosts[len(l.Hosts)-1].Name)
}

// Start starts the hosts that do not run and returns when all are ready.
func (l *Lab) Start(ctx context.Context) error {
	return forEachHost(l.Hosts, func(h *Host) error { return h.Start(ctx) })
}

// Meet returns when each of the hosts that run shows all of them as Ready.
func (l *Lab) Meet(ctx context.Context) error {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	running := slices.DeleteFunc(slices.Clone(l.Hosts), func(h *Host) bool { return h.PID() == 0 })
	err := forEachHost(running, func(h *Host) error { return h.awaitNodesReady(ctx, running) })
	if err == nil {
		l.logf("%d hosts see each other after %s", len(running), time.Since(began).Round(time.Millisecond))
	}
	return err
}

// awaitNodesReady waits until the host shows all others as Ready.
func (h *Host) awaitNodesReady(ctx context.Context, others []*Host) error {
	for {
		ready, err := h.readyNodes(ctx)
		missing := slices.DeleteFunc(slices.Clone(others), func(o *Host) bool { return ready[o.Name] })
		if err == nil && len(missing) == 0 {
			return nil
		}
		if !chans.Sleep(ctx, 20*time.Millisecond) {
			return errors.Join(fmt.Errorf("it does not see %d of %d hosts: %w", len(missing), len(others), ctx.Err()), err)
		}
	}
}

func (h *Host) readyNodes(ctx context.Context) (map[string]bool, error) {
	text, err := h.get(ctx, "/api/v1/nodes")
	if err != nil {
		return nil, err
	}
	var nodes corev1.NodeList
	if err := json.Unmarshal(text, &nodes); err != nil {
		return nil, fmt.Errorf("cannot read the list of nodes: %w", err)
	}
	ready := make(map[string]bool)
	for _, n := range nodes.Items {
		ready[n.Name] = statusof.Node(&n, corev1.NodeReady).Status == corev1.ConditionTrue
	}
	return ready, nil
}

// Close removes the lab immediately. If something could not be removed, it returns an error, and Clean can retry.
func (l *Lab) Close() error {
	if l.lock == nil {
		return errForeign
	}
	errs := []error{forEachHostLimited(l.Hosts, func(h *Host) error {
		h.mu.Lock()
		defer h.mu.Unlock()
		return h.cutPower()
	})}
	if l.Registry != nil {
		errs = append(errs, l.Registry.Close())
	}
	if err := errors.Join(append(errs, destroyLab(l.Dir))...); err != nil {
		return errors.Join(err, l.lock.Close())
	}
	return removeAndUnlock(l.lock, l.Dir)
}

// forEachHost calls f for all hosts concurrently.
func forEachHost(hosts []*Host, f func(*Host) error) error {
	errs := make([]error, len(hosts))
	var wg sync.WaitGroup
	for i, h := range hosts {
		wg.Go(func() {
			if err := f(h); err != nil {
				errs[i] = fmt.Errorf("%s: %w", h.Name, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// forEachHostLimited is forEachHost for work that needs much CPU. It runs few calls at a time, so that their timeouts hold in a large lab.
func forEachHostLimited(hosts []*Host, f func(*Host) error) error {
	slots := make(chan struct{}, maxConcurrent)
	return forEachHost(hosts, func(h *Host) error {
		slots <- struct{}{}
		defer func() { <-slots }()
		return f(h)
	})
}

func (l *Lab) logf(format string, args ...any) {
	if l.options.Log == nil {
		return
	}
	l.logging.Lock()
	defer l.logging.Unlock()
	fmt.Fprintf(l.options.Log, time.Now().Format("15:04:05.000 ")+format+"\n", args...)
}
