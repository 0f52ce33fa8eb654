package cluster

import (
	"cmp"
	"crypto/sha256"
	"iter"
	"slices"
	"strings"
	"sync"
)

// rosterHost is the roster's record of one host. It is immutable: a change replaces the record.
type rosterHost struct {
	standing      Standing
	notices       []storedNotice // by source
	ephemeral     bool           // by its newest certificate
	firstDeadline deadline       // of its notices
}

type storedNotice struct {
	Notice
	id     noticeID
	source int
}

func (r *Roster) newHost(node string, w hostNotices) *rosterHost {
	h := &rosterHost{standing: w.standing(node)}
	for source, n := range w {
		if n.Entry == 0 {
			continue
		}
		if d := n.deadline(); d != 0 {
			h.ephemeral, h.firstDeadline = h.ephemeral || source == sourceSelf, min(cmp.Or(h.firstDeadline, d), d)
		}
		id := n.id()
		n.Node = node
		if n.By == node {
			n.By = node // share the string: most notices are signed by the host that they concern
		}
		n.Credential = shareCredential(r.auth, n.Credential)
		h.notices = append(h.notices, storedNotice{Notice: n, id: id, source: source})
	}
	h.notices = slices.Clip(h.notices)
	return h
}

// noticeFrom returns the notice of a source, or nil.
func (h *rosterHost) noticeFrom(source int) *Notice {
	if h != nil {
		for i := range h.notices {
			if h.notices[i].source == source {
				return &h.notices[i].Notice
			}
		}
	}
	return nil
}

// applyChanges makes changed hosts visible to readers. It removes hosts without notices.
func (r *Roster) applyChanges(changes map[string]hostNotices) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.version++
	for node, w := range changes {
		h := r.newHost(node, w)
		at, known := slices.BinarySearchFunc(r.sorted, node, func(h *rosterHost, node string) int { return strings.Compare(h.standing.Node, node) })
		if known {
			r.sorted[at] = h
		} else {
			r.sorted = slices.Insert(r.sorted, at, h)
		}
		r.hosts[node] = h
		if len(h.notices) == 0 {
			r.sorted = slices.Delete(r.sorted, at, at+1)
			delete(r.hosts, node)
		}
		delete(r.byDoors, node)
		for _, n := range h.notices {
			if n.Notice.source() != sourceSelf {
				r.byDoors[node] = append(r.byDoors[node], n.Notice)
			}
		}
		for _, changed := range r.watches {
			changed.add(node)
		}
	}
}

func (r *Roster) hostByName(node string) *rosterHost {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.hosts[node]
}

// noticeFrom returns the notice about a host from a source, or nil. Callers must not change it.
func (r *Roster) noticeFrom(node string, source int) *Notice {
	return r.hostByName(node).noticeFrom(source)
}

func (r *Roster) noticesOf(node string) (w hostNotices) {
	if h := r.hostByName(node); h != nil {
		for _, n := range h.notices {
			w[n.source] = n.Notice
		}
	}
	return w
}

// Standing returns a host's state, or false if it was never in the fleet or is forgotten.
func (r *Roster) Standing(node string) (Standing, bool) {
	if h := r.hostByName(node); h != nil {
		return h.standing, true
	}
	return Standing{}, false
}

// inFleet reports whether a host is a member or reaped. Hosts that only gossip do not count: their names may be invented.
func (r *Roster) inFleet(node string) bool {
	h := r.hostByName(node)
	return h != nil && h.standing.State < RosterLeft
}

// hasOtherHosts reports whether any host but self is a member or reaped.
func (r *Roster) hasOtherHosts(self string) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, h := range r.sorted {
		if h.standing.Node != self && h.standing.State < RosterLeft {
			return true
		}
	}
	return false
}

// All returns the state of every host, sorted by name.
func (r *Roster) All() []Standing {
	r.mu.RLock()
	defer r.mu.RUnlock()
	all := make([]Standing, 0, len(r.sorted))
	for _, h := range r.sorted {
		all = append(all, h.standing)
	}
	return all
}

// allNotices iterates over all notices, sorted by node and source.
func (r *Roster) allNotices() iter.Seq[*storedNotice] {
	r.mu.RLock()
	hosts := slices.Clone(r.sorted)
	r.mu.RUnlock()
	return func(yield func(*storedNotice) bool) {
		for _, h := range hosts {
			for i := range h.notices {
				if !yield(&h.notices[i]) {
					return
				}
			}
		}
	}
}

// Version returns the number of changes of the roster since it was opened.
func (r *Roster) Version() uint64 {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.version
}

// Digest returns the same value for equal rosters, on all hosts. It hashes the whole roster after a change: use Version to notice one.
func (r *Roster) Digest() [32]byte {
	r.mu.RLock()
	known, version := r.digest, r.version
	r.mu.RUnlock()
	if known.version == version {
		return known.sum
	}
	sum := sha256.New()
	var b []byte
	for n := range r.allNotices() {
		b = appendNotice(b[:0], n.Notice)
		sum.Write(b)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.version == version { // otherwise notices of a later version may be in it
		r.digest = rosterDigest{version, [32]byte(sum.Sum(nil))}
	}
	return [32]byte(sum.Sum(nil))
}

type rosterDigest struct {
	version uint64 // 0: none yet
	sum     [32]byte
}

// changedHosts collects the hosts whose notices have changed, for one reader.
type changedHosts struct {
	mu    sync.Mutex
	nodes map[string]bool
}

// watch returns a collector of all changes from now on.
func (r *Roster) watch() *changedHosts {
	r.mu.Lock()
	defer r.mu.Unlock()
	changed := &changedHosts{nodes: map[string]bool{}}
	r.watches = append(r.watches, changed)
	return changed
}

func (c *changedHosts) add(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes[node] = true
}

// drain returns the hosts that have changed since the last call.
func (c *changedHosts) drain() map[string]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	nodes := c.nodes
	c.nodes = map[string]bool{}
	return nodes
}
