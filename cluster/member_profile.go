package cluster

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/picketd/picket/cluster/internal/gossip"
)

// maxFleetName bounds memberlist's label, which is sent in every packet.
const maxFleetName = 64

// profile holds the time-outs for a kind of network.
type profile struct {
	newConfig func() *memberlist.Config
	// rejoinInterval is the maximum time between two rounds of the rejoin loop; the minimum is half of it.
	rejoinInterval time.Duration
	leaveTimeout   time.Duration
}

var profiles = map[string]profile{
	"lan":   {newConfig: lanConfig, rejoinInterval: 4 * time.Second, leaveTimeout: 2 * time.Second},
	"wan":   {newConfig: memberlist.DefaultWANConfig, rejoinInterval: 15 * time.Second, leaveTimeout: 5 * time.Second},
	"local": {newConfig: memberlist.DefaultLocalConfig, rejoinInterval: 2 * time.Second, leaveTimeout: time.Second},
}

// lanConfig detects a failed host four times as fast as memberlist's default: the deathChecker corrects mistakes.
func lanConfig() *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.ProbeInterval, c.ProbeTimeout = 570*time.Millisecond, 200*time.Millisecond
	// Suspicions need no confirmation by other hosts.
	c.SuspicionMult = 1
	c.TCPTimeout = 5 * time.Second
	// Wake-ups dominate an idle agent's CPU time, so gossip with more hosts at once instead of more often.
	c.GossipInterval, c.GossipNodes = 500*time.Millisecond, 7
	// A push/pull carries the state of all hosts, and only repairs what gossip has missed.
	c.PushPullInterval = 2 * time.Minute
	return c
}

func profileOf(name string) (profile, error) {
	p, ok := profiles[cmp.Or(name, "lan")]
	if !ok {
		return p, fmt.Errorf("unknown profile %q: use lan, wan or local", name)
	}
	return p, nil
}

// reclaimAfter is how long a host must be failed before another address may take over its name.
const reclaimAfter = time.Second

func (m *Membership) memberlistConfig() (*memberlist.Config, error) {
	c := m.profile.newConfig()
	c.Name, c.Label = m.config.Node, m.config.Fleet
	c.UDPBufferSize = gossip.PacketSize
	c.MetricLabels = m.meter.labels()
	c.DeadNodeReclaimTime = reclaimAfter
	// Packets are small, and compression would dominate their processing time. memberlist reads both forms.
	c.EnableCompression = false
	c.LogOutput, c.Logger = nil, gossip.Logger(m.log, func() { m.stats.refusedTraffic.Add(1) })
	if m.keys != nil {
		c.Keyring = m.keys.Ring
	}
	c.Delegate, c.Events, c.Conflict, c.Ping, c.Alive = delegate{m}, delegate{m}, delegate{m}, delegate{m}, delegate{m}
	bind, err := netip.ParseAddrPort(m.config.Gossip.Bind)
	if err != nil {
		return nil, fmt.Errorf("cluster.bind %q is not address:port: %w", m.config.Gossip.Bind, err)
	}
	c.BindAddr, c.BindPort = bind.Addr().String(), int(bind.Port())
	transport := m.config.Gossip.Transport
	if transport == nil {
		if err := setAdvertiseAddr(c, m.config.Gossip, bind); err != nil {
			return nil, err
		}
		t, err := gossip.Listen(m.ctx, bind, c.Logger, func(bytes int) { m.meter.observe("memberlist.udp.received", float64(bytes)) })
		if err != nil {
			return nil, fmt.Errorf("cannot listen for other hosts: %w", err)
		}
		if c.AdvertisePort == 0 { // port 0 means any free one
			c.AdvertisePort = t.Port()
		}
		transport = t
	}
	m.guard = gossip.NewGuard(transport, m.keys, m.config.Fleet, &m.stats.refusedTraffic, m.streamPatience)
	c.Transport = m.guard
	// memberlist asks this when a probe's UDP ping is late. Under overload the probe pauses here, so that probes become rare. Its TCP ping then
	// gets more time from the guard, so that a slow host is not suspected: each suspicion is gossiped to all hosts three times.
	c.DisableTcpPingsForNode = func(string) bool {
		m.throttle.pauseProbes()
		if pause := m.overload.pause(); pause > 0 {
			m.overload.sleep(m.ctx, pause)
		}
		return false
	}
	return c, nil
}

// setAdvertiseAddr sets the address that other hosts use. memberlist's default is a private address, and fails where there is none.
func setAdvertiseAddr(c *memberlist.Config, config GossipConfig, bind netip.AddrPort) error {
	host, port := config.Advertise, bind.Port()
	if at, err := netip.ParseAddrPort(host); err == nil {
		host, port = at.Addr().String(), at.Port()
	}
	host = cmp.Or(host, bind.Addr().String())
	if addr, err := netip.ParseAddr(host); err != nil || addr.IsUnspecified() {
		return fmt.Errorf("cluster.bind is %s: set cluster.advertise to the address at which other hosts can reach this host", config.Bind)
	}
	c.AdvertiseAddr, c.AdvertisePort = host, int(port)
	return nil
}

func memberlistNode(name string, addr netip.AddrPort) *memberlist.Node {
	return &memberlist.Node{Name: name, Addr: addr.Addr().AsSlice(), Port: addr.Port()}
}

func addrPort(ip net.IP, port uint16) netip.AddrPort {
	addr, _ := netip.AddrFromSlice(ip)
	return netip.AddrPortFrom(addr.Unmap(), port)
}
