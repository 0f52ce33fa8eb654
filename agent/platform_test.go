package agent

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/agent/internal/network/hostaddress"
	"github.com/picketd/picket/agent/internal/podapi"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/sys/hostport"
	"github.com/picketd/picket/internal/sys/outbound"
	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// platformOn returns the platform of a simulated host that is attached to a network in memory.
func (h *testHost) platformOn(machine *clustertest.Host) *platform {
	own := h.cfg.address
	return &platform{
		newRuntime:  func(runtime.Config) (core.ContainerRuntime, error) { return h.fake, nil },
		newRedirect: func(runtime.Config) podapi.Redirect { return noRedirect{} },
		listen: func(_ context.Context, network, address string) (net.Listener, error) {
			if network == "unix" {
				l, err := machine.Listen(socketPort)
				return simulatedSocket{l}, err
			}
			_, port, _ := splitAddress(address)
			return machine.Listen(uint16(port))
		},
		dial:     machine.Dial,
		outbound: func(RuntimeConfig) outbound.Host { return outbound.Host{} },
		now:      func() time.Time { return time.Now().Add(time.Duration(h.clockOffset.Load())) },
		newTransport: func() memberlist.NodeAwareTransport {
			transport, err := machine.Transport(9745)
			mustSucceed(h.t, err)
			return transport
		},
		peerHandler:    (*Agent).peerHandler,
		openForwarding: func(runtime.Config, context.Context) string { return "" },
		findAddress:    func(ClusterConfig) address { return own },
		readNetwork:    func(ClusterConfig) hostaddress.Network { return hostaddress.Network{} },
		interfaceAddrs: func() ([]net.Addr, error) {
			return []net.Addr{&net.IPNet{IP: net.ParseIP(own.ip), Mask: net.CIDRMask(128, 128)}}, nil
		},
		listeners: func() ([]hostport.Listener, error) { return *h.listeners.Load(), nil },
		capacity: func(string) corev1.ResourceList {
			return corev1.ResourceList{
				corev1.ResourceCPU: resource.MustParse("2"), corev1.ResourceMemory: resource.MustParse("8Gi"),
				corev1.ResourcePods: resource.MustParse("110"), corev1.ResourceEphemeralStorage: resource.MustParse("100Gi"),
			}
		},
		measure: func(string, string) hostinfo.Supplies { return *h.supplies.Load() },
		// Virtual time does not pass while inotify waits, so tests call gitHost.scan or testHost.file.
		watchManifests: func(*manifest.Directory, context.Context) {},
	}
}

// socketPort stands for a simulated host's api.socket.
const socketPort = 1

type simulatedSocket struct{ net.Listener }

func (simulatedSocket) Addr() net.Addr { return &net.UnixAddr{Net: "unix", Name: "picket.sock"} }

// noRedirect changes no firewall: simulated pods connect to podapi.ListenPort.
type noRedirect struct{}

func (noRedirect) Check(netip.Addr) error                                          { return nil }
func (noRedirect) Ensure(context.Context, netip.AddrPort, uint16, ...uint16) error { return nil }
func (noRedirect) Remove(context.Context) error                                    { return nil }

// withoutContainerd returns the real platform with a containerd in memory.
func withoutContainerd() *platform {
	p := realPlatform()
	p.newRuntime = func(runtime.Config) (core.ContainerRuntime, error) { return runtimetest.NewFake(), nil }
	p.newRedirect = func(runtime.Config) podapi.Redirect { return noRedirect{} }
	return p
}
