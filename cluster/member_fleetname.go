package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/picketd/picket/cluster/internal/gossip"
	"github.com/picketd/picket/internal/pki"
)

// maxPingedSeeds bounds the hosts that FleetAnswers pings.
const maxPingedSeeds = 16

// FleetAnswers reports whether a host of config.Gossip.Join is in the fleet config.Fleet: hosts answer only pings that have their fleet's
// name and gossip key. It does not join the fleet. It needs the gossip port for some seconds at most, so call it before StartMembership.
// config needs no DB and no Roster.
func FleetAnswers(config MembershipConfig) (bool, error) {
	config.Log = slog.New(slog.DiscardHandler)
	m := &Membership{config: config, log: config.Log, meter: newGossipMeter()}
	defer m.meter.close()
	m.ctx, m.stop = context.WithCancel(context.Background())
	defer m.stop()
	resolving, cancel := context.WithTimeout(m.ctx, resolveTimeout)
	defer cancel()
	seeds := SeedAddresses(resolving, config.Gossip.Join)
	list, err := m.newPingOnlyList()
	if err != nil {
		return false, fmt.Errorf("cannot query the hosts in cluster.join for their fleet name: %w", err)
	}
	var answered atomic.Bool
	var pings sync.WaitGroup
	for _, seed := range seeds[:min(len(seeds), maxPingedSeeds)] {
		pings.Go(func() {
			for attempt := 0; attempt < 2 && !answered.Load(); attempt++ {
				if _, err := list.Ping("", net.UDPAddrFromAddrPort(seed)); err == nil {
					answered.Store(true)
				}
			}
		})
	}
	pings.Wait()
	return answered.Load(), list.Shutdown()
}

// newPingOnlyList returns a memberlist that only sends pings. It has no members, so it gossips nothing.
func (m *Membership) newPingOnlyList() (_ *memberlist.Memberlist, err error) {
	m.profile, err = profileOf(m.config.Gossip.Profile)
	if err != nil {
		return nil, err
	}
	if path := m.config.Gossip.KeyFile; path != "" {
		file, err := pki.ReadGossipKeys(path)
		if err == nil {
			m.keys, err = gossip.NewKeyring(file.Keys)
		}
		if err != nil {
			return nil, err
		}
	}
	c, err := m.memberlistConfig()
	if err != nil {
		return nil, err
	}
	c.Delegate, c.Events, c.Conflict, c.Ping, c.Alive = nil, nil, nil, nil, refuseAllMembers{}
	c.PushPullInterval, c.GossipInterval = 0, 0
	c.Transport = pingOnlyTransport{c.Transport.(memberlist.NodeAwareTransport)}
	list, err := memberlist.Create(c)
	if err != nil {
		return nil, errors.Join(err, c.Transport.Shutdown())
	}
	return list, nil
}

// refuseAllMembers refuses every host, also this one.
type refuseAllMembers struct{}

func (refuseAllMembers) NotifyAlive(*memberlist.Node) error {
	return errors.New("this host is not in a fleet yet")
}

// pingOnlyTransport drops acks, which are addressed to a host by name. Otherwise two hosts that call FleetAnswers at the same time would
// mistake each other for the fleet.
type pingOnlyTransport struct{ memberlist.NodeAwareTransport }

func (t pingOnlyTransport) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	if to.Name != "" {
		return time.Now(), nil
	}
	return t.NodeAwareTransport.WriteToAddress(b, to)
}
