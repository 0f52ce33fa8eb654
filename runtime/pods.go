package runtime

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/hostport"
	"github.com/picketd/picket/internal/sys/thread"
	"github.com/picketd/picket/internal/sys/waitfor"
	"github.com/picketd/picket/runtime/internal/cgroup"
	"github.com/picketd/picket/runtime/internal/namespace"
	"github.com/picketd/picket/runtime/internal/network"
	"github.com/picketd/picket/runtime/internal/unsent"
)

// SetUpPod creates the pod's missing namespaces, cgroup and network attachment. With ShareProcessNamespace it also starts the reaper, which
// holds the shared process namespace. After a reboot everything is recreated, and the pod's address may change.
func (r *Runtime) SetUpPod(ctx context.Context, p PodConfig) (PodStatus, error) {
	if err := checkUID(p.UID); err != nil {
		return PodStatus{}, err
	}
	defer r.network.Lock(p.UID)()
	if !p.HostNetwork {
		if err := r.network.Prepare(ctx, p.UID); err != nil {
			return PodStatus{}, err
		}
	}
	if err := r.namespaces.Create(namespace.Pod{UID: p.UID, HostNetwork: p.HostNetwork, HostIPC: p.HostIPC, Hostname: p.Hostname}); err != nil {
		return PodStatus{}, err
	}
	if p.Resources != nil {
		if err := r.cgroups.LimitPod(ctx, p.cgroupParent(r.cgroups), cgroup.Limits(*p.Resources)); err != nil {
			return PodStatus{}, err
		}
	}
	if p.hasReaper() {
		if err := r.ensureReaper(ctx, p); err != nil {
			return PodStatus{}, err
		}
	}
	status := PodStatus{UID: p.UID, MissingControllers: r.cgroups.Missing}
	if p.HostNetwork {
		return status, nil
	}
	if hostport.IsPublishedLater(ctx) {
		if err := r.network.CheckPublishing(ctx); err != nil {
			return PodStatus{}, err
		}
	}
	pod := network.Pod{UID: p.UID, Namespace: p.Namespace, Name: p.Name}
	for _, port := range p.Ports {
		pod.Ports = append(pod.Ports, network.Port(port))
	}
	var err error
	status.IPs, err = r.network.Attach(ctx, pod)
	if err != nil {
		return PodStatus{}, err
	}
	return status, nil
}

// checkUID refuses a uid that would lead out of the pods' directory.
func checkUID(uid string) error {
	if !namespace.IsUID(uid) {
		return fmt.Errorf("%w: %q is not a valid pod UID", ErrConfig, uid)
	}
	return nil
}

// UnpublishPorts releases the host ports that were published for the pod. The rest of its network stays until TearDownPod.
func (r *Runtime) UnpublishPorts(ctx context.Context, p PodConfig) error {
	if err := checkUID(p.UID); err != nil {
		return err
	}
	defer r.network.Lock(p.UID)()
	return r.network.UnpublishPorts(ctx, p.UID)
}

// AwaitUnsent waits until the data that the pod's ended processes have written to TCP connections has arrived. If a peer is too slow, it
// returns the number of bytes that TearDownPod will discard.
func (r *Runtime) AwaitUnsent(ctx context.Context, podUID string) (remaining int, err error) {
	if err := checkUID(podUID); err != nil {
		return 0, err
	}
	netns := r.namespaces.Paths(podUID).Net
	if hasOwnNetwork := namespace.Check(netns) == nil; !hasOwnNetwork {
		return 0, nil
	}

	defer waitfor.Step(ctx, "another program to accept the last data that the pod has sent over TCP")()
	return unsent.Await(ctx, netns)
}

// TearDownPod removes the pod's published ports, network, namespaces and cgroup, or the parts of them that are left. The pod's
// containers must be removed first. p needs only UID and, unless it is the default, CgroupParent.
func (r *Runtime) TearDownPod(ctx context.Context, p PodConfig) error {
	if err := checkUID(p.UID); err != nil {
		return err
	}
	defer r.network.Lock(p.UID)()
	if p.hasReaper() || slices.Contains(r.cache.reaperPodUIDs(), p.UID) {
		if err := r.removeReaper(ctx, p.UID); err != nil {
			return err
		}
	}
	if err := r.tasks.StopShim(ctx, p.UID); err != nil {
		return err
	}
	if err := r.network.Detach(ctx, p.UID); err != nil {
		return err
	}
	if err := r.namespaces.Remove(p.UID); err != nil {
		return err
	}
	if err := os.RemoveAll(r.cfg.volumesDir(p.UID)); err != nil {
		return fmt.Errorf("cannot remove the volumes of the pod's images: %w", err)
	}
	if err := r.images.Volumes.Release(ctx, p.UID); err != nil {
		return err
	}
	parent := p.cgroupParent(r.cgroups)
	if err := r.cgroups.RemovePod(ctx, parent); err != nil || p.cgroupParent(r.cgroups) == parent {
		return err
	}
	return r.cgroups.RemovePod(ctx, p.cgroupParent(r.cgroups)) // after a downgrade, a pod can have both default cgroups
}

// PodUIDs lists the pods that have resources other than containers on this host, such as namespaces or volumes.
func (r *Runtime) PodUIDs(context.Context) ([]string, error) {
	uids := slices.Concat(r.cache.reaperPodUIDs(), r.images.Volumes.MountedFor())
	for _, dir := range []string{r.namespaces.Path, r.cfg.volumesDir("")} {
		entries, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("cannot list pods: %w", err)
		}
		for _, e := range entries {
			if e.IsDir() {
				uids = append(uids, e.Name())
			}
		}
	}
	slices.Sort(uids)
	return slices.Compact(uids), nil
}

// Traffic returns the counters of the pods' network interfaces by the pod's uid. Pods that have no network of their own are missing.
func (r *Runtime) Traffic(podUIDs []string) map[string][]Interface { return r.network.Traffic(podUIDs) }

// NetworkRefused describes the host's firewall rules that reject packets from or to pods of the built-in network, and the command that
// allows them. It returns "" if there are none. The result may be some seconds old.
func (r *Runtime) NetworkRefused() string { return r.network.Refused() }

// NetworkRefusalChanges returns a channel that receives a value when a test of the firewall has changed the result of NetworkRefused.
func (r *Runtime) NetworkRefusalChanges() <-chan struct{} { return r.network.RefusalChanges() }

// TakePassedRules returns the host's firewall rules that have begun to apply to pods since the last call, because the rules for pods have
// moved behind them. Each has the form of the command that appends it. Of many rules, it returns the first few.
func (r *Runtime) TakePassedRules() []string { return r.network.TakePassedRules() }

// PodRanges are the address ranges of the built-in network in a fleet.
type PodRanges = network.Ranges

// PodRangeStatus lists what keeps pods from using the host's range.
type PodRangeStatus = network.RangeStatus

// PodRangeStatus returns the state of the host's range. The result may be some seconds old.
func (r *Runtime) PodRangeStatus() PodRangeStatus { return r.network.RangeStatus() }

// NetworkNotReady returns why new pods cannot get the network of Config.CNIConf: its configuration or a plugin is missing or invalid.
func (r *Runtime) NetworkNotReady() error { return r.network.NotReady() }

// Errors of SetUpPod with Config.CNIConf. Both are usual until a DaemonSet has installed the network and its daemon runs.
var (
	// ErrNetworkNotReady wraps the result of NetworkNotReady. Nothing was created for the pod.
	ErrNetworkNotReady = network.ErrNotReady
	// ErrNetworkPlugin wraps the error of a plugin.
	ErrNetworkPlugin = network.ErrPluginFailed
)

func (c Config) networkConfig() network.Config {
	return network.Config{
		Bridge: c.BridgeName(), PodCIDR: c.PodCIDR, MTU: c.PodMTU, CNIConf: c.CNIConf, CNIBin: c.CNIBin,
		Dir: filepath.Join(c.DataDir, "cni"), SyncInterval: c.Pulse, NoTestPackets: c.SkipFirewallCheck, Log: c.Log, Ranges: c.PodRanges,
		ForwardAll: c.ForwardAll,
	}
}

// BridgeName returns the name of the built-in network's bridge: "picket0" for the agent that an installation runs. Any other agent on
// the same machine, with another containerd namespace or run directory, gets a bridge and a network of its own: "picket-" and 8
// hexadecimal digits, the 15 characters that an interface's name may have. The bridge stays when the last pod is removed.
func (c Config) BridgeName() string {
	if c.Namespace == "picket" && filepath.Clean(c.RunDir) == "/run/picket" {
		return "picket0"
	}
	sum := sha256.Sum256([]byte(c.Namespace + "\x00" + filepath.Clean(c.RunDir)))
	return "picket-" + hex.EncodeToString(sum[:4])
}

// Redirect gives the host an extra address at which all pods reach a local server. Uninstall removes it.
type Redirect = network.Redirect

// ErrPodsCannotConnect means that a Redirect is set up, but the connections of pods do not arrive.
var ErrPodsCannotConnect = network.ErrPodsCannotConnect

// NewRedirect returns the host's Redirect. It changes nothing.
func (c Config) NewRedirect() *Redirect {
	return network.NewRedirect(c.networkConfig(), namespace.NewDir(c.RunDir))
}

// CheckCNIConf returns an error if CNIConf cannot be used.
func (c Config) CheckCNIConf() error { return c.networkConfig().CheckCNIConf() }

// CheckCNIReady is Runtime.NetworkNotReady without a runtime.
func (c Config) CheckCNIReady() error { return c.networkConfig().CheckReady() }

// CheckPodCIDR returns an error if the built-in network overlaps an interface, a route or a peer of the host.
func (c Config) CheckPodCIDR() error { return c.networkConfig().CheckPodCIDR() }

// CheckForwarding returns an error if the host does not forward test packets of the built-in network, or if that cannot be checked. The
// packets do not leave the host. While no pod is on the bridge it returns nil.
func (c Config) CheckForwarding(ctx context.Context) error {
	return c.networkConfig().CheckForwarding(ctx)
}

// CheckKernel returns an error if the host cannot create the interfaces and rules of the built-in network. It changes nothing.
func (c Config) CheckKernel(ctx context.Context) error { return c.networkConfig().CheckKernel(ctx) }

// OpenForwarding returns a warning if the host forwards all packets, perhaps only because an earlier release turned that on; otherwise "".
func (c Config) OpenForwarding(ctx context.Context) string {
	return network.New(c.networkConfig(), namespace.NewDir(c.RunDir)).OpenForwarding(ctx)
}

// dialTimeout bounds a connection attempt within the pod, which is immediate unless a firewall rule in the pod drops it.
const dialTimeout = 5 * time.Second

// Dial connects to a TCP port of a pod as its own containers do, on 127.0.0.1 or else ::1. ErrNotFound: the pod's network is gone.
func (r *Runtime) Dial(ctx context.Context, p PodConfig, port uint16) (conn net.Conn, err error) {
	if p.HostNetwork {
		return dialLoopback(ctx, port)
	}
	path := r.namespaces.Paths(p.UID).Net
	if err := namespace.Check(path); err != nil {
		return nil, fmt.Errorf("the pod's network namespace no longer exists: %w: %w", ErrNotFound, err)
	}
	err = thread.InNetwork(path, func() error {
		conn, err = dialLoopback(ctx, port) // a socket stays in the network namespace in which it was created
		return err
	})
	return conn, err
}

func dialLoopback(ctx context.Context, port uint16) (net.Conn, error) {
	dialer := net.Dialer{Timeout: dialTimeout}
	conn, err := dialer.DialContext(ctx, "tcp4", net.JoinHostPort("127.0.0.1", strconv.Itoa(int(port))))
	if err == nil {
		return conn, nil
	}
	conn, err6 := dialer.DialContext(ctx, "tcp6", net.JoinHostPort("::1", strconv.Itoa(int(port))))
	switch {
	case err6 == nil:
		return conn, nil
	case errors.Is(err, unix.ECONNREFUSED):
		return nil, fmt.Errorf("nothing is listening on port %d at 127.0.0.1 or ::1", port)
	}
	return nil, errors.Join(err, err6)
}
