package cluster

import (
	"net"
	"net/netip"
	"time"

	"github.com/picketd/picket/internal/sys/chans"
)

// A host accepts the new address of another host only after the former address has stopped answering pings. That keeps a copy of a machine
// from displacing the original. But an agent that listens on all addresses also answers at its former address, and a ping does not say to
// which address it was sent. So an agent that has moved leaves all pings unanswered for a while. That works with peers of every release.

const (
	// silentProbes is the length of the first silence, in probe intervals. In that time the fleet suspects the host, declares it dead, and
	// checks that for maxStall. Each further silence, for peers that were slow, is twice as long.
	silentProbes = 16
	// moveWindow is how long after the first contact a silence may begin, in lengths of the first silence. A move shows at the first contact,
	// and anyone with the gossip key can report a conflict.
	moveWindow = 10
)

// mover examines the conflicts about this host, and makes the fleet give up a former address.
type mover struct {
	m       *Membership
	former  netip.AddrPort // what this host's previous run has signed
	reports chan Conflict  // about this host; they are dropped during a silence
}

// report passes on a conflict about this host. It does not block.
func (v *mover) report(c Conflict) {
	select {
	case v.reports <- c:
	default:
	}
}

func (v *mover) run() {
	m := v.m
	select {
	case <-m.joined:
	case <-m.ctx.Done():
		return
	}
	first := silentProbes * m.profile.newConfig().ProbeInterval
	windowEnd := time.Now().Add(moveWindow * first)
	for silence := first; ; {
		select {
		case c := <-v.reports:
			moved := v.examine(c, first)
			if moved && time.Now().Before(windowEnd) {
				v.staySilent(c, silence)
				silence *= 2
			}
		case <-m.ctx.Done():
			return
		}
	}
}

// examine pings the other address of a conflict. The host has moved if this process answers, and has a copy if another process does.
//
// NAT may not return a host's own packets. So without an answer, the address of the previous run counts as this host's once the conflict
// has outlasted an ordinary move.
func (v *mover) examine(c Conflict, ordinaryMove time.Duration) (moved bool) {
	if c.hasTwoProcesses() {
		return false
	}
	m := v.m
	own := m.members.ownAddress()
	other := c.otherAddress(own)
	ownAck, stop := m.guard.ExpectAckTo(own)
	defer stop()
	_, err := m.list.Ping(m.config.Node, net.UDPAddrFromAddrPort(other))
	switch {
	case chans.IsClosed(ownAck):
		return true
	case err == nil:
		m.conflicts.recordProcess(m.config.Node, other)
		return false
	}
	return other == v.former && c.Last.Sub(c.Since) >= ordinaryMove
}

func (v *mover) staySilent(c Conflict, d time.Duration) {
	m := v.m
	own := m.members.ownAddress()
	m.log.Info("this host's address has changed; it briefly appears unreachable, so that other hosts give up the former address",
		"former", c.otherAddress(own), "address", own, "for", d)
	m.guard.WithholdAcks(true)
	chans.Sleep(m.ctx, d)
	m.guard.WithholdAcks(false)
	select {
	case <-v.reports: // it is outdated
	default:
	}
}
