package cluster

import (
	"fmt"
	"math/rand/v2"
)

// Doors make notices about other hosts. One whose certificate was withdrawn must make no new ones, but what it said before is still true,
// and a new host must learn it. Nobody can tell old notices from new ones. So a host keeps those that it has and takes no others from
// such a signer, and another door says again what the signer has said. The repeated notice replaces the first one everywhere.

// RefuseSigners sets the function that returns why notices about other hosts are refused from a signer, or nil. All hosts must agree about
// that. Call it before the first merge.
func (r *Roster) RefuseSigners(refuse func(Signer) error) { r.checkDoor = refuse }

// isSignerRefused reports whether a notice is a door's, and the door's certificate is refused.
func (r *Roster) isSignerRefused(n Notice) bool {
	if r.checkDoor == nil || n.source() == sourceSelf {
		return false
	}
	by, err := r.auth.Whose(n.Credential)
	return err != nil || r.checkDoor(by) != nil
}

// mergeResigned replaces a notice whose signer is refused by one that says the same.
func (r *Roster) mergeResigned(w hostNotices, n Notice) (hostNotices, bool) {
	v := n.source()
	if v == sourceSelf || !w[v].hasSameContent(n) || !r.isSignerRefused(w[v]) {
		return w, false
	}
	w[v] = n
	return w, true
}

func (n Notice) hasSameContent(o Notice) bool {
	return n.Entry == o.Entry && n.State == o.State && n.Fingerprint == o.Fingerprint && n.Issued == o.Issued
}

// resignNotices signs the notices whose signers are refused with this host's certificate, at most maxRelayed of them. It returns them, saved.
// If there are any, it first asks whether it is this host's turn.
func (r *Roster) resignNotices(isElected func() bool) ([]Notice, error) {
	self, err := r.auth.Self()
	if err != nil || r.checkDoor == nil || !self.Door || r.checkDoor(self) != nil {
		return nil, err
	}
	r.writing.Lock()
	defer r.writing.Unlock()
	var resigned []Notice
	for node, notices := range r.byDoors { // show changes it, with writing held
		for _, n := range notices {
			if node != self.Node && len(resigned) < maxRelayed && r.isSignerRefused(n) {
				resigned = append(resigned, n)
			}
		}
	}
	if len(resigned) == 0 || !isElected() {
		return nil, nil
	}
	changes := map[string]hostNotices{}
	for i := range resigned {
		n := &resigned[i]
		n.Signature, err = r.auth.Sign(func(s Signer, credential []byte) []byte {
			n.By, n.Credential = s.Node, credential
			return n.signedMessage(r.fleet)
		})
		if err != nil {
			return nil, fmt.Errorf("cannot say again that %s is %s: %w", n.Node, n.State, err)
		}
		w, changed := changes[n.Node]
		if !changed {
			w = r.noticesOf(n.Node)
		}
		w[n.source()] = *n
		changes[n.Node] = w
	}
	return resigned, r.commit(changes)
}

// resignNotices has one door of the fleet do so now and then. The doors draw lots: plain hosts do not count, or a new host of a large fleet would
// learn of a deletion hours late.
func (m *Membership) resignNotices() {
	resigned, err := m.roster.resignNotices(func() bool {
		doors := 1
		for node := range m.members.aliveHosts() {
			if m.roster.IsDoor(node) {
				doors++
			}
		}
		return rand.N(doors) == 0
	})
	if err != nil {
		m.log.Error("cannot sign the notices of other doors anew", "error", err)
		return
	}
	for _, n := range resigned {
		m.gossipNotice(n)
	}
	if len(resigned) > 0 {
		m.notifyChanged()
	}
}
