// Package network attaches pods to their network, with CNI plugins or a built-in equivalent, publishes their ports, and keeps the host's
// firewall from rejecting their packets. It has no knowledge of containers or containerd.
package network

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/types"
	cni "github.com/containernetworking/cni/pkg/types/100"
	"github.com/moby/locker"

	"github.com/picketd/picket/runtime/internal/namespace"
)

const (
	// podInterface is the name of a pod's network interface.
	podInterface = "eth0"
	// cniTimeout bounds one run of the CNI plugins for a pod.
	cniTimeout = time.Minute
	// CNI arguments in which plugins made for Kubernetes expect the pod's namespace and name.
	argPodNamespace = "K8S_POD_NAMESPACE"
	argPodName      = "K8S_POD_NAME"
)

// Config describes the pod network.
type Config struct {
	Bridge       string // the name of the built-in network's bridge, and of the network
	PodCIDR      string // one subnet, or two separated by a comma: then each pod gets an address from both
	MTU          int    // of the built-in network; 0: that of the host's uplink
	CNIConf      string // a CNI configuration file or a directory of them; "": the built-in network
	CNIBin       []string
	Dir          string        // for files that are kept over a reboot: libcni's cache and the addresses that are taken
	SyncInterval time.Duration // the interval at which the firewall rules are checked
	Log          *slog.Logger

	ForwardAll    bool // the host forwards all packets, not only those that pods need
	NoTestPackets bool // CheckForwarding reads sysctls only, and a Redirect does not connect from pods

	// Ranges returns the current ranges, which replace PodCIDR. It must be cheap and safe for concurrent use. nil: there are none.
	Ranges func() Ranges
}

// Pod is a pod with a network of its own.
type Pod struct {
	UID, Namespace, Name string
	Ports                []Port
}

// Port is a published port as the portmap plugin reads it.
type Port struct {
	HostIP        string `json:"hostIP,omitempty"`
	HostPort      int32  `json:"hostPort"`
	ContainerPort int32  `json:"containerPort"`
	Protocol      string `json:"protocol"` // "tcp", "udp" or "sctp"
}

// Network is the state of the pod network that is not in files. libcni stores the CNI results of all pods in <Dir>/cache, and the
// host-local plugin stores the addresses that are taken in <Dir>/<network>. It is safe for concurrent use.
type Network struct {
	cfg        Config
	log        *slog.Logger
	namespaces *namespace.Dir
	cni        *libcni.CNIConfig
	exec       *cniExec
	pods       *locker.Locker
	links      podLinks
	records    records
	backup     recordBackup
	nat        *natTable
	firewall   *firewall
	mtu        *mtuSyncer
	gateways   *gateways
	rangeRules *rangeRules
	routes     routeCache
	exempted   appliedExemptions
	passed     passedRules
	forwarding [2]*forwarding // IPv4 and IPv6
	// portsMu is held while host ports are checked and taken.
	portsMu        sync.Mutex
	refusal        atomic.Value // the string of the last probe
	refusalChanged chan struct{}
	proxied        atomic.Value // the last result of proxiedFamilies

	rangeStatus atomic.Value // what RangeStatus returns

	linksChanged atomic.Bool  // since the last repairLinks
	unrepaired   atomic.Value // the string of the last repair's error

	versionMu sync.Mutex
	version   string // the CNI version that all plugins of the built-in network support; "" until they were asked

	cleanupMu        sync.Mutex
	lostPodsReleased bool // releaseLostPods has succeeded
}

// New returns the network of the pods whose namespaces are in a directory.
func New(cfg Config, namespaces *namespace.Dir) *Network {
	run := &cniExec{path: filepath.Join(cfg.Dir, "lock"), log: cfg.Log}
	n := &Network{cfg: cfg, log: cfg.Log, namespaces: namespaces, pods: locker.New(), exec: run, firewall: &firewall{cfg: cfg, exec: run}}
	n.refusalChanged = make(chan struct{}, 1)
	n.links, n.nat = podLinks{namespaces}, &natTable{cfg: cfg, exec: run}
	n.records = records(filepath.Join(cfg.Dir, "cache", "results"))
	n.backup = recordBackup{originals: n.records, copies: records(filepath.Join(filepath.Dir(namespaces.Path), "cni")), pods: n.links}
	n.mtu = &mtuSyncer{cfg: cfg, pods: n.links}
	n.gateways = &gateways{cfg: cfg, pods: n.links, dir: filepath.Join(filepath.Dir(namespaces.Path), "gateways")}
	n.rangeRules = &rangeRules{cfg: cfg, exec: run}
	n.forwarding = [2]*forwarding{newForwarding(cfg, ipv4, filepath.Dir(namespaces.Path)), newForwarding(cfg, ipv6, filepath.Dir(namespaces.Path))}
	n.cni = libcni.NewCNIConfigWithCacheDir(cfg.CNIBin, filepath.Join(cfg.Dir, "cache"), plugins{run, n})
	return n
}

// Close releases the network's file lock for another agent.
func (n *Network) Close() { n.exec.releaseLock() }

// Lock serializes the setup, change and removal of a pod. It returns the unlock function.
func (n *Network) Lock(podUID string) (unlock func()) {
	n.pods.Lock(podUID)
	return func() { _ = n.pods.Unlock(podUID) } // it is locked
}

// Prepare removes the remains of networks that were lost in a reboot or left by a killed agent. Call it with the pod locked, before the
// pod's namespaces are created.
func (n *Network) Prepare(ctx context.Context, podUID string) error {
	if err := n.exec.acquireLock(ctx); err != nil {
		return err
	}
	n.releaseLostPods(ctx, podUID)
	if err := n.backup.restore(podUID); err != nil {
		return err
	}
	if err := n.requireReady(podUID); err != nil {
		return err
	}
	return n.detachLeftover(ctx, podUID)
}

// Attach gives a pod its interface, publishes its ports and returns its addresses. It is idempotent.
func (n *Network) Attach(ctx context.Context, p Pod) (addresses []string, err error) {
	for i, port := range p.Ports {
		if ip := net.ParseIP(port.HostIP); ip != nil && ip.IsUnspecified() {
			p.Ports[i].HostIP = "" // all addresses of the host
		}
	}
	result, err := n.ensureAttached(ctx, p)
	if err == nil && n.cfg.CNIConf == "" {
		err = n.mtu.sync(nil) // the pod may have been attached long before it starts
	}
	if err == nil {
		err = n.firewall.allowForwarding(ctx)
	}
	if ranges := n.cfg.ranges(); err == nil && len(ranges.Host) > 0 {
		_ = n.rangeRules.sync(ctx, ranges) // the pod works on its own host without these rules; Run retries and reports a failure
	}
	if err == nil {
		err = n.publishPorts(ctx, p, result)
	}
	if err == nil && n.cfg.CNIConf != "" {
		err = n.backup.save(p.UID)
	}
	if err != nil {
		return nil, n.cfg.cniError(err)
	}
	return addressesIn(result), nil
}

// UnpublishPorts releases the host ports that were published for a pod.
func (n *Network) UnpublishPorts(ctx context.Context, podUID string) error {
	if err := n.exec.acquireLock(ctx); err != nil {
		return err
	}
	if err := n.backup.restore(podUID); err != nil {
		return err
	}
	path := n.namespaces.Paths(podUID).Net
	if namespace.Check(path) != nil {
		path = "" // for the plugins this means that the namespace is gone
	}
	if err := n.unpublishPorts(ctx, podUID, path); err != nil {
		return fmt.Errorf("cannot unpublish the pod's ports: %w", n.cfg.cniError(err))
	}
	return nil
}

// Detach removes a pod's network.
func (n *Network) Detach(ctx context.Context, podUID string) error {
	if err := n.detachPod(ctx, podUID); err != nil {
		return fmt.Errorf("cannot remove the pod's network: %w", n.cfg.cniError(err))
	}
	if len(n.cfg.ranges().Host) > 0 {
		_, _ = n.gateways.prune() // at once, because a former range on the bridge is reported; Run retries and logs a failure
	}
	return nil
}

// ensureAttached gives the pod its network interface, unless it already has one.
func (n *Network) ensureAttached(ctx context.Context, p Pod) (types.Result, error) {
	if result, err := n.cachedResult(p.UID); result != nil || err != nil {
		return result, err
	}
	link, err := n.bridgeLink(p.UID)
	if err != nil {
		return nil, err
	}
	lists, err := n.listsToAttach(ctx, link)
	if err != nil {
		return nil, err
	}
	if link != nil { // the pod may be running, so a failure must not undo its network
		ctx, cancel := context.WithTimeout(ctx, cniTimeout)
		defer cancel()
		return n.cni.AddNetworkList(ctx, lists.attach, n.runtimeConf(p))
	}
	result, err := n.addNetwork(ctx, lists.attach, n.runtimeConf(p))
	return result, n.cfg.pluginFailure(err)
}

// cachedResult returns the CNI result of the pod's attachment, nil if the pod is not attached.
func (n *Network) cachedResult(podUID string) (types.Result, error) {
	a, err := n.cachedAttachment(podUID, false)
	if a == nil || err != nil {
		return nil, err
	}
	return n.resultOf(a)
}

func (n *Network) resultOf(a *libcni.NetworkAttachment) (types.Result, error) {
	list, err := libcni.NetworkConfFromBytes(a.Config)
	if err != nil {
		return nil, fmt.Errorf("cannot read the cached result of network %s: %w", a.Network, err)
	}
	return n.cni.GetNetworkListCachedResult(list, &libcni.RuntimeConf{ContainerID: a.ContainerID, IfName: a.IfName})
}

// cachedAttachment returns libcni's record of a pod's interface or, with ports, of its published ports; nil if there is none.
func (n *Network) cachedAttachment(podUID string, ports bool) (*libcni.NetworkAttachment, error) {
	list, err := n.cni.GetCachedAttachments(podUID)
	if err != nil {
		return nil, err
	}
	for _, a := range list {
		if strings.HasSuffix(a.Network, portsSuffix) == ports {
			return a, nil
		}
	}
	return nil, nil
}

// podName returns namespace/name for a pod that was attached to a network, and the uid for any other pod.
func (n *Network) podName(podUID string) string {
	args := map[string]string{}
	if a, err := n.cachedAttachment(podUID, false); err == nil && a != nil {
		for _, arg := range a.CniArgs {
			args[arg[0]] = arg[1]
		}
	}
	if args[argPodName] == "" {
		return podUID
	}
	return args[argPodNamespace] + "/" + args[argPodName]
}

// publishPorts forwards the host ports to the pod, unless they are already published. It fails if another pod has one of the ports.
func (n *Network) publishPorts(ctx context.Context, p Pod, attached types.Result) error {
	if len(p.Ports) == 0 {
		return nil
	}
	if a, err := n.cachedAttachment(p.UID, true); a != nil || err != nil {
		return err
	}
	lists, err := n.cniLists(ctx)
	if err != nil || lists.ports == nil {
		return err
	}
	list, err := withPrevResult(lists.ports, attached)
	if err != nil {
		return err
	}
	if err := n.reservePorts(p); err != nil {
		return err
	}
	if _, err = n.addNetwork(ctx, list, n.runtimeConf(p)); err != nil {
		return err
	}
	if n.cfg.CNIConf != "" { // the built-in network has written the exemptions with the ports
		n.exemptListeners(ctx, true)
	}
	deleteClientFlows(n.log, p.Ports, addressesIn(attached))
	return nil
}

// reservePorts records the pod's ports before they are published, because libcni records only completed calls and the agent may be killed
// in between. It rejects a port that another pod has published: the kernel would silently send all traffic to that pod.
func (n *Network) reservePorts(p Pod) error {
	n.portsMu.Lock()
	defer n.portsMu.Unlock()
	pods, err := os.ReadDir(n.namespaces.Path)
	if err != nil {
		return fmt.Errorf("cannot list pods: %w", err)
	}
	for _, pod := range pods {
		theirs, err := n.reservedPorts(pod.Name())
		if err != nil || pod.Name() == p.UID {
			continue // an unreadable file is reported when its pod uses it
		}
		if port, taken := findPortConflict(p.Ports, theirs); taken {
			return fmt.Errorf("host port %d/%s is taken by pod %s", port.HostPort, port.Protocol, n.podName(pod.Name()))
		}
	}
	data, _ := json.Marshal(p.Ports) // strings and numbers only
	if err := os.WriteFile(n.namespaces.Paths(p.UID).Ports, data, 0o600); err != nil {
		return fmt.Errorf("cannot record the published ports: %w", err)
	}
	return nil
}

func findPortConflict(ours, theirs []Port) (Port, bool) {
	for _, o := range ours {
		for _, t := range theirs {
			sameAddress := o.HostIP == t.HostIP || o.HostIP == "" || t.HostIP == ""
			if o.HostPort == t.HostPort && o.Protocol == t.Protocol && sameAddress {
				return o, true
			}
		}
	}
	return Port{}, false
}

// reservedPorts returns the ports that reservePorts recorded for a pod. The file exists only while ports may be published.
func (n *Network) reservedPorts(podUID string) (ports []Port, err error) {
	data, err := os.ReadFile(n.namespaces.Paths(podUID).Ports)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &ports)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the record of a pod's published ports: %w", err)
	}
	return ports, nil
}

// addNetwork runs the plugins of a list to set up a pod. If one of them fails, everything that the list did is undone.
func (n *Network) addNetwork(ctx context.Context, list *libcni.NetworkConfigList, conf *libcni.RuntimeConf) (types.Result, error) {
	if err := n.cfg.checkPlugins(list); err != nil {
		return nil, err
	}
	bounded, cancel := context.WithTimeout(ctx, cniTimeout)
	defer cancel()
	result, err := n.cni.AddNetworkList(bounded, list, conf)
	if err == nil {
		return result, nil
	}
	if undoErr := n.delNetwork(ctx, list, conf); undoErr != nil {
		n.log.Warn("cannot clean up a pod's network after a failed setup", "pod", conf.ContainerID, "error", undoErr)
	}
	return nil, err
}

// delNetwork runs the DEL command of a plugin list. It ignores the cancellation of ctx, so that no half-removed network remains.
func (n *Network) delNetwork(ctx context.Context, list *libcni.NetworkConfigList, conf *libcni.RuntimeConf) error {
	if err := n.cfg.checkPlugins(list); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cniTimeout)
	defer cancel()
	if err := n.cni.DelNetworkList(ctx, list, conf); err != nil {
		return err
	}
	return n.backup.remove(list.Name, conf.ContainerID)
}

// runtimeConf returns the plugins' arguments for a pod, including those that plugins made for Kubernetes expect.
func (n *Network) runtimeConf(p Pod) *libcni.RuntimeConf {
	netns := n.namespaces.Paths(p.UID).Net
	conf := &libcni.RuntimeConf{ContainerID: p.UID, NetNS: netns, IfName: podInterface, Args: [][2]string{
		{"IgnoreUnknown", "1"}, {argPodNamespace, p.Namespace}, {argPodName, p.Name}, {"K8S_POD_INFRA_CONTAINER_ID", p.UID}, {"K8S_POD_UID", p.UID},
	}}
	if len(p.Ports) > 0 {
		conf.CapabilityArgs = map[string]any{portMappingsArg: p.Ports}
	}
	return conf
}

// addressesIn returns the pod's addresses, without prefix lengths.
func addressesIn(result types.Result) (list []string) {
	converted, err := cni.NewResultFromResult(result)
	if err != nil {
		return nil
	}
	for _, ip := range converted.IPs {
		list = append(list, ip.Address.IP.String())
	}
	return list
}
