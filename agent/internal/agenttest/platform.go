package agenttest

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/agent/internal/network/hostaddress"
	"github.com/picketd/picket/agent/internal/podapi"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/sys/hostport"
	"github.com/picketd/picket/internal/sys/outbound"
	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// PlatformOn returns the platform of a simulated host that is attached to a network in memory.
func (h *Host) PlatformOn(machine *clustertest.Host) *agent.Platform {
	own := *h.Config.Address()
	return &agent.Platform{
		NewRuntime:  func(runtime.Config) (core.ContainerRuntime, error) { return h.Fake, nil },
		NewRedirect: func(runtime.Config) podapi.Redirect { return noRedirect{} },
		Listen: func(_ context.Context, network, address string) (net.Listener, error) {
			if network == "unix" {
				l, err := machine.Listen(socketPort)
				return simulatedSocket{l}, err
			}
			_, port, _ := agent.SplitAddress(address)
			return machine.Listen(uint16(port))
		},
		Dial:     machine.Dial,
		Outbound: func(agent.RuntimeConfig) outbound.Host { return outbound.Host{} },
		Now:      func() time.Time { return time.Now().Add(time.Duration(h.ClockOffset.Load())) },
		NewTransport: func() memberlist.NodeAwareTransport {
			transport, err := machine.Transport(9745)
			MustSucceed(h.T, err)
			return transport
		},
		PeerHandler:    (*agent.Agent).PeerHandler,
		OpenForwarding: func(runtime.Config, context.Context) string { return "" },
		ReadNetwork:    readerOf(hostaddress.Network{Assigned: []hostaddress.Address{onEthernet(own.IP)}}),
		InterfaceAddrs: func() ([]net.Addr, error) {
			return []net.Addr{&net.IPNet{IP: net.ParseIP(own.IP), Mask: net.CIDRMask(128, 128)}}, nil
		},
		Listeners: func() ([]hostport.Listener, error) { return *h.Listeners.Load(), nil },
		Capacity: func(string) corev1.ResourceList {
			return corev1.ResourceList{
				corev1.ResourceCPU: resource.MustParse("2"), corev1.ResourceMemory: resource.MustParse("8Gi"),
				corev1.ResourcePods: resource.MustParse("110"), corev1.ResourceEphemeralStorage: resource.MustParse("100Gi"),
			}
		},
		Measure: func(string, string) hostinfo.Supplies { return *h.supplies.Load() },
		// Virtual time does not pass while inotify waits, so tests scan the directory themselves, or call Host.File.
		WatchManifests: func(*manifest.Directory, context.Context) {},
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

// WithoutContainerd returns the real platform with a containerd in memory.
func WithoutContainerd() *agent.Platform {
	p := agent.RealPlatform()
	p.NewRuntime = func(runtime.Config) (core.ContainerRuntime, error) { return runtimetest.NewFake(), nil }
	p.NewRedirect = func(runtime.Config) podapi.Redirect { return noRedirect{} }
	return p
}

// WithAddress hides the machine's addresses and routes from a platform. The host has only loopback and ip, which leads to its seeds.
func WithAddress(p *agent.Platform, ip string) *agent.Platform {
	own := onEthernet(ip)
	p.ReadNetwork = readerOf(hostaddress.Network{
		Assigned: []hostaddress.Address{own},
		ToSeeds:  hostaddress.Routes{{Source: own}},
		Default:  own,
	})
	p.InterfaceAddrs = func() ([]net.Addr, error) {
		mask := net.CIDRMask(128, 128)
		return []net.Addr{&net.IPNet{IP: net.IPv4(127, 0, 0, 1), Mask: mask}, &net.IPNet{IP: net.ParseIP(ip), Mask: mask}}, nil
	}
	return p
}

func onEthernet(ip string) hostaddress.Address {
	return hostaddress.Address{IP: netip.MustParseAddr(ip), Interface: "eth0"}
}

// readerOf returns Platform.ReadNetwork for a network that never changes.
func readerOf(n hostaddress.Network) func(agent.ClusterConfig, netip.Addr, []netip.AddrPort) hostaddress.Network {
	return func(agent.ClusterConfig, netip.Addr, []netip.AddrPort) hostaddress.Network { return n }
}
