package cluster

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

// announcer keeps this host's own notice in the roster up to date. It rate-limits bumps of the roster entry: two hosts with the same name
// would otherwise outbid each other forever.
type announcer struct {
	node, api string
	roster    *Roster
	address   func() netip.AddrPort // returns this host's gossip address
	publish   func(Notice)          // gossips a new notice
	leaving   atomic.Bool           // set by Leave

	mu          sync.Mutex // held while the notice changes; taken before all other locks
	notice      Notice     // the last notice that this host signed about itself
	fingerprint [32]byte   // of the certificate used in the last bump
	bumps       int
	lastBump    time.Time
}

// The first bumpsBeforeBackoff consecutive bumps are immediate; then the delay doubles from firstBumpBackoff to maxBumpBackoff.
const (
	bumpsBeforeBackoff = 3
	firstBumpBackoff   = 10 * time.Second
	maxBumpBackoff     = 10 * time.Minute
)

func (a *announcer) canBump(self Signer, now time.Time) bool {
	if a.bumps < bumpsBeforeBackoff || a.fingerprint != self.Fingerprint {
		return true
	}
	pause := min(firstBumpBackoff<<min(a.bumps-bumpsBeforeBackoff, 10), maxBumpBackoff)
	return now.Sub(a.lastBump) >= pause
}

func (a *announcer) recordBump(self Signer, now time.Time) {
	if now.Sub(a.lastBump) > 2*maxBumpBackoff || a.fingerprint != self.Fingerprint {
		a.bumps = 0
	}
	a.bumps, a.lastBump, a.fingerprint = a.bumps+1, now, self.Fingerprint
}

// updateOwnNotice bumps this host's roster entry if the roster is outdated: the host is new or has returned, was reaped or admitted, has a
// new certificate or address, or lost its disk. A deleted host does nothing.
func (a *announcer) updateOwnNotice() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.leaving.Load() {
		return nil
	}
	self, err := a.roster.auth.Self()
	if err != nil {
		return err
	}
	now := Notice{Fingerprint: self.Fingerprint, Issued: self.Issued, At: a.address(), API: a.api}
	if !needsBump(a.roster.noticesOf(a.node), a.notice, now) || !a.canBump(self, time.Now()) {
		return nil // the rejoin loop tries again
	}
	return a.bumpEntryLocked()
}

// needsBump compares the roster with this host's last notice and with the notice that it would sign now.
func needsBump(w hostNotices, last, now Notice) bool {
	own, d := w[sourceSelf], w[sourceDoors]
	if d.State == RosterDeleted && d.Entry > 0 && now.Issued <= d.Issued {
		return false
	}
	standing := w.standing("")
	return own.Entry == 0 || standing.State != RosterMember || own.Entry < standing.Entry || own.supersedesOwn(last) ||
		own.Fingerprint != now.Fingerprint || own.At != now.At || own.API != now.API
}

// BumpRosterEntry gives this host a new roster entry, above all known ones, and gossips it. It returns when the entry is saved.
func (m *Membership) BumpRosterEntry() error { return m.announcer.bumpEntry() }

func (a *announcer) bumpEntry() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if err := a.bumpEntryLocked(); err != nil {
		return err
	}
	return a.roster.saveUnsaved() // the first entry with a new certificate takes effect without the disk
}

// bumpEntryLocked returns errOlderCertificate if this host's certificate is outdated. The caller holds mu.
func (a *announcer) bumpEntryLocked() error {
	self, err := a.roster.auth.Self()
	if err != nil {
		return err
	}
	n, err := a.roster.Say(a.node, RosterMember)
	if err != nil && !errors.Is(err, errOlderCertificate) {
		return err
	}
	a.recordBump(self, time.Now())
	if err != nil {
		return err
	}
	a.notice = n
	a.publish(n)
	return nil
}

// Delete removes another host from the fleet: its certificate and all older ones are refused from now on. This host must be a door.
// The deletion takes effect even if it cannot be saved; Replication.ConfirmDeletion shows where it is saved.
func (m *Membership) Delete(node string) error { return m.publishState(node, RosterDeleted) }

// Admit returns a deleted host to the fleet with its current certificate. This host must be a door.
func (m *Membership) Admit(node string) error {
	if node == m.config.Node {
		return errors.New("a host cannot admit itself: run the command on another door")
	}
	return m.publishState(node, RosterMember)
}

func (m *Membership) publishState(node string, state RosterState) error {
	n, err := m.roster.Say(node, state)
	if err == nil {
		m.publishNotice(n)
	}
	return err
}

func (m *Membership) publishNotice(n Notice) {
	m.gossipNotice(n)
	m.notifyChanged()
}

// sendToSomePeers sends a notice directly to some hosts, because this host may stop before gossip has spread it.
func (m *Membership) sendToSomePeers(ctx context.Context, n Notice) {
	m.gossipNotice(n)
	message := append([]byte{kindNotices}, encodeNotice(n)...)
	done := make(chan struct{}, joinsPerRound)
	sent := 0
	for node, addr := range m.members.aliveHosts() {
		if sent == joinsPerRound {
			break
		}
		if m.calls.TryGo(func() error {
			_ = m.list.SendReliable(memberlistNode(node, addr), message)
			done <- struct{}{}
			return nil
		}) {
			sent++
		}
	}
	for range sent {
		select {
		case <-done:
		case <-ctx.Done():
			return
		case <-time.After(m.profile.leaveTimeout):
			return
		}
	}
}

// incarnation holds this host's incarnation number and the memberlist metadata that contains it.
type incarnation struct {
	node, api string
	counter   *Counter
	meta      atomic.Pointer[[]byte] // in this host's alive messages

	mu          sync.Mutex
	current     uint64
	freshDisk   bool // the agent started with an empty disk and has not received its old incarnation yet
	entryBumped bool // the roster entry was bumped because peers remember an old incarnation
}

// advanceAbove starts an incarnation above floor. It is saved before other hosts see it.
func (i *incarnation) advanceAbove(floor uint64) error {
	next, err := i.counter.NextAbove(floor)
	if err != nil {
		return err
	}
	b, err := encodeMeta(meta{node: i.node, api: i.api, incarnation: next})
	if err != nil {
		return err
	}
	i.meta.Store(&b)
	i.mu.Lock()
	defer i.mu.Unlock()
	i.current = next
	return nil
}

// isSuperseded reports whether an incarnation that peers remember requires a new one. here is true if it has this host's address.
func (i *incarnation) isSuperseded(remembered uint64, here bool) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return (here && remembered > i.current) || (i.freshDisk && remembered != i.current)
}

// otherIncarnation is the event that peers remember a higher incarnation of this host, or any other one if the disk was empty.
type otherIncarnation struct{ incarnation uint64 }

// supersedeIncarnation starts an incarnation above the one that peers remember: the disk was lost, or is an old copy. It also bumps the
// roster entry, but only once, because anyone with the gossip key can send an incarnation.
func (m *Membership) supersedeIncarnation(o otherIncarnation) error {
	i := &m.incarnation
	i.mu.Lock()
	current, fresh, bumped := i.current, i.freshDisk, i.entryBumped
	i.freshDisk = false
	i.mu.Unlock()
	if o.incarnation <= current && !fresh {
		return nil
	}
	if o.incarnation > current && o.incarnation-current > maxJump {
		m.stats.refusedAlive.Add(1)
		return errors.New("the incarnation number that other hosts report is too high")
	}
	m.log.Warn("other hosts have a different incarnation number for this host: its state was lost or restored from an old copy", "incarnation", o.incarnation)
	if err := i.advanceAbove(o.incarnation); err != nil {
		return err
	}
	if !bumped {
		if err := m.BumpRosterEntry(); err != nil {
			return err
		}
		i.mu.Lock()
		i.entryBumped = true
		i.mu.Unlock()
	}
	m.calls.TryGo(func() error {
		if err := m.list.UpdateNode(m.profile.leaveTimeout); err != nil && m.ctx.Err() == nil {
			m.log.Warn("cannot gossip this host's new incarnation number yet", "error", err)
		}
		return nil
	})
	return nil
}
