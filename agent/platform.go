package agent

import (
	"context"
	"net"
	"net/http"
	"time"

	"github.com/hashicorp/memberlist"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/agent/internal/network/hostaddress"
	"github.com/picketd/picket/agent/internal/podapi"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/sys/freebind"
	"github.com/picketd/picket/internal/sys/hostport"
	"github.com/picketd/picket/internal/sys/outbound"
	"github.com/picketd/picket/runtime"
)

// platform is what an agent uses besides its own files: containerd, the network and the kernel. Simulations replace it, and run the rest
// of the agent unchanged.
type platform struct {
	newRuntime  func(runtime.Config) (core.ContainerRuntime, error)
	newRedirect func(runtime.Config) podapi.Redirect

	listen       podapi.ListenFunc
	dial         func(ctx context.Context, network, address string) (net.Conn, error) // to other hosts and Prometheus; nil is TCP
	outbound     func(RuntimeConfig) outbound.Host                                    // for servers outside the fleet
	newTransport func() memberlist.NodeAwareTransport                                 // for gossip; a nil result is UDP and TCP
	peerHandler  func(*Agent) http.Handler                                            // simulations inject faults here

	findAddress    func(ClusterConfig) address
	readNetwork    func(ClusterConfig) hostaddress.Network
	interfaceAddrs func() ([]net.Addr, error)
	listeners      func() ([]hostport.Listener, error)
	capacity       func(dataDir string) corev1.ResourceList
	measure        func(nodefs, imagefs string) hostinfo.Supplies
	openForwarding func(runtime.Config, context.Context) string
	kubeletFiles   []string         // one of them exists if a kubelet is installed
	now            func() time.Time // of the loop and of this host's certificates
	watchManifests func(*manifest.Directory, context.Context)
}

func realPlatform() *platform {
	return &platform{
		newRuntime:     func(c runtime.Config) (core.ContainerRuntime, error) { return runtime.New(c) },
		newRedirect:    func(c runtime.Config) podapi.Redirect { return c.NewRedirect() },
		listen:         listenOnHost,
		outbound:       func(c RuntimeConfig) outbound.Host { return outbound.Host{Containerd: c.Address} },
		newTransport:   func() memberlist.NodeAwareTransport { return nil },
		peerHandler:    (*Agent).peerHandler,
		findAddress:    findAddress,
		readNetwork:    readNetwork,
		interfaceAddrs: net.InterfaceAddrs,
		listeners:      hostport.Listeners,
		capacity:       hostinfo.Capacity,
		measure:        hostinfo.Measure,
		openForwarding: runtime.Config.OpenForwarding,
		kubeletFiles:   append(podapi.KubeletFiles(), kubeletState),
		now:            time.Now,
		watchManifests: (*manifest.Directory).Run,
	}
}

// platform returns the platform of the agent that has this configuration, or the real platform if no agent has it.
func (c *Config) platform() *platform {
	if c.runsOn != nil {
		return c.runsOn
	}
	return realPlatform()
}

// listenOnHost accepts an IP address that the host does not have yet, because its pods must start anyway. listenAddressTask reports such
// an address.
func listenOnHost(ctx context.Context, network, address string) (net.Listener, error) {
	if network == "unix" {
		return api.ListenSocket(address)
	}
	return freebind.Config().Listen(ctx, network, address)
}
