package fleet

import (
	"net/netip"
	"sync"
	"sync/atomic"

	"github.com/picketd/picket/cluster"
)

// pingedPeers is how many other hosts, besides the seeds, show whether this host's address works.
const pingedPeers = 3

// Pinger finds out at which of its addresses other hosts reach this host.
type Pinger struct{ Fleet *Connection }

// Peers returns the gossip addresses of a few other hosts that are alive.
func (p Pinger) Peers() (peers []netip.AddrPort) {
	snapshot := p.Fleet.Members()
	for _, m := range snapshot.Members {
		isPeer := m.Listed && m.Node != snapshot.Self
		if isPeer && m.Alive && len(peers) < pingedPeers {
			peers = append(peers, m.Gossip)
		}
	}
	return peers
}

// ReachesHost reports whether one of the hosts answers a ping at this host's advertised address.
func (p Pinger) ReachesHost(hosts []netip.AddrPort) bool {
	var answered atomic.Bool
	var pings sync.WaitGroup
	for _, host := range hosts {
		pings.Go(func() {
			if p.Fleet.Membership.AnswersPing(host) {
				answered.Store(true)
			}
		})
	}
	pings.Wait()
	return answered.Load()
}

// WouldReach reports whether one of the hosts answers a ping at another address of this host. The gossip port is in use, so the answer
// goes to a port that the kernel chooses.
func (p Pinger) WouldReach(ip netip.Addr, hosts []netip.AddrPort) bool {
	settings := p.Fleet.Settings
	gossip := cluster.GossipConfig{
		Bind:    netip.AddrPortFrom(ip, 0).String(),
		Profile: settings.Gossip.Profile,
		KeyFile: settings.Gossip.KeyFile,
	}
	for _, host := range hosts {
		gossip.Join = append(gossip.Join, host.String())
	}

	// After an error, such as an address that has just been removed, the host cannot use the address either.
	answered, _ := cluster.FleetAnswers(cluster.MembershipConfig{Node: settings.Node, Fleet: settings.Name, Gossip: gossip})
	return answered
}
