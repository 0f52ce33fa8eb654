package agent

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/agent/internal/network/hostaddress"
	"github.com/picketd/picket/agent/internal/podapi"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/wellknown"
	"github.com/picketd/picket/internal/sys/freebind"
	"github.com/picketd/picket/internal/sys/hostport"
	"github.com/picketd/picket/internal/sys/netif"
	"github.com/picketd/picket/internal/sys/outbound"
	"github.com/picketd/picket/runtime"
)

// Platform is what an agent uses besides its own files: containerd, the network and the kernel. Simulations replace it, and run the rest
// of the agent unchanged.
type Platform struct {
	NewRuntime  func(runtime.Config) (core.ContainerRuntime, error)
	NewRedirect func(runtime.Config) podapi.Redirect

	Listen       podapi.ListenFunc
	Dial         func(ctx context.Context, network, address string) (net.Conn, error) // to other hosts and Prometheus; nil is TCP
	Outbound     func(RuntimeConfig) outbound.Host                                    // for servers outside the fleet
	NewTransport func() memberlist.NodeAwareTransport                                 // for gossip; a nil result is UDP and TCP
	PeerHandler  func(*Agent) http.Handler                                            // simulations inject faults here

	ReadNetwork    func(c ClusterConfig, own netip.Addr, peers []netip.AddrPort) hostaddress.Network
	InterfaceAddrs func() ([]net.Addr, error)
	Listeners      func() ([]hostport.Listener, error)
	Capacity       func(dataDir string) corev1.ResourceList
	Measure        func(nodefs, imagefs string) hostinfo.Supplies
	OpenForwarding func(runtime.Config, context.Context) string
	kubeletFiles   []string         // one of them exists if a kubelet is installed
	namedVolumes   string           // their directory; empty if the host has none
	Now            func() time.Time // of the loop and of this host's certificates
	WatchManifests func(*manifest.Directory, context.Context)
}

// RealPlatform returns the platform of picketd.
func RealPlatform() *Platform {
	return &Platform{
		NewRuntime:     func(c runtime.Config) (core.ContainerRuntime, error) { return runtime.New(c) },
		NewRedirect:    func(c runtime.Config) podapi.Redirect { return c.NewRedirect() },
		Listen:         listenOnHost,
		Outbound:       func(c RuntimeConfig) outbound.Host { return outbound.Host{Containerd: c.Address} },
		NewTransport:   func() memberlist.NodeAwareTransport { return nil },
		PeerHandler:    (*Agent).PeerHandler,
		ReadNetwork:    readNetwork,
		InterfaceAddrs: netif.InterfaceAddrs,
		Listeners:      hostport.Listeners,
		Capacity:       hostinfo.Capacity,
		Measure:        hostinfo.Measure,
		OpenForwarding: runtime.Config.OpenForwarding,
		kubeletFiles:   append(podapi.KubeletFiles(), kubeletState),
		namedVolumes:   wellknown.NamedVolumesDir,
		Now:            time.Now,
		WatchManifests: (*manifest.Directory).Run,
	}
}

// platform returns the platform of the agent that has this configuration, or the real platform if no agent has it.
func (c *Config) platform() *Platform {
	if c.runsOn != nil {
		return c.runsOn
	}
	return RealPlatform()
}

// listenOnHost accepts an IP address that the host does not have yet, because its pods must start anyway. listenAddressTask reports such
// an address.
func listenOnHost(ctx context.Context, network, address string) (net.Listener, error) {
	if network == "unix" {
		return api.ListenSocket(address)
	}
	return freebind.Config().Listen(ctx, network, address)
}
