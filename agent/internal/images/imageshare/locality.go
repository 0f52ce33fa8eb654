package imageshare

import (
	"cmp"
	"time"
)

// locality is the set of hosts that report the same neighbour for one distance class.
type locality struct {
	distance  int // index into distanceThresholds
	neighbour string
}

// wholeFleet is the largest locality of every host.
var wholeFleet = locality{distance: len(distanceThresholds)}

// localitiesOf returns the localities of a host, the smallest first.
func localitiesOf(neighbours []string) (list []locality) {
	for i, name := range neighbours[:min(len(neighbours), len(distanceThresholds))] {
		list = append(list, locality{i, name})
	}
	return append(list, wholeFleet)
}

// blobPresence is the state of a blob in one locality.
type blobPresence struct {
	holders  []*host
	fetching int       // hosts that are fetching it from other hosts
	last     time.Time // when a host last started or finished fetching it
}

// addSeeder records that a host in these localities appears to have all blobs for an architecture.
func (s *swarm) addSeeder(h *host, arch string, places []locality) {
	for _, p := range places {
		if at := (archAt{arch, p}); !h.seederAt[at] {
			h.seederAt[at] = true
			s.seeders[at] = append(s.seeders[at], h)
		}
	}
}

// pickHolder returns the best source for a blob in the smallest possible locality. It considers either the reliable or the unreliable
// hosts. While the blob is spreading in a locality, the hosts there wait, so that few fetch it from far away; if it stalls, one more host
// does. best is nil if all candidates are busy; some reports whether there are any candidates.
func (s *swarm) pickHolder(h *host, digest string, c *blobState, reliable bool, m *matchRound) (best *host, some bool) {
	var busy *host
	consider := func(o *host) {
		if o == h || h.failed[failure{digest, o.name}] || reliable != (len(o.complaints) < maxComplaints) {
			return
		}
		if h.busy[digest] == o.name {
			busy = o
			return
		}
		some = true
		if o.uploads < m.maxUploads && (best == nil || o.isBetterThan(best, h.zone)) {
			best = o
		}
	}
	for _, p := range h.localities {
		there := c.presence[p]
		for _, o := range there.holders {
			consider(o)
		}
		if best == nil {
			for _, o := range s.seeders[archAt{h.arch, p}] {
				consider(o)
			}
		}
		if best != nil {
			return best, true
		}
		if p != wholeFleet && (some || there.fetching > 0) && m.now.Sub(there.last) < c.escalationDelay(there.fetching) {
			m.busy[blobAt{digest, h.localities[0]}] = true
			return nil, true
		}
	}
	if !some && busy != nil { // the busy host is the only candidate
		if busy.uploads < m.maxUploads {
			return busy, true
		}
		some = true
	}
	if some {
		m.busy[blobAt{digest, wholeFleet}] = true
	}
	return nil, some
}

// isBetterThan compares two sources in the same locality.
func (h *host) isBetterThan(than *host, zone string) bool {
	if here, there := h.zone == zone, than.zone == zone; here != there {
		return here
	}
	return cmp.Or(cmp.Compare(h.uploads, than.uploads), cmp.Compare(h.assignments, than.assignments)) < 0
}

// startFetch records that a host starts to fetch a blob; from is "" for the registry.
func (c *blobState) startFetch(h *host, digest, from string, now time.Time) {
	h.fetching[digest] = from
	if from == "" {
		c.registryPulls[h] = now
	} else {
		c.updatePresence(h, func(s *blobPresence) { s.fetching, s.last = s.fetching+1, now })
	}
}

// updatePresence applies change in each locality of a host.
func (c *blobState) updatePresence(h *host, change func(*blobPresence)) {
	for _, p := range h.localities {
		there := c.presence[p]
		change(&there)
		c.presence[p] = there
	}
}

// isNewToLocality reports whether some host has a blob, but no host in h's smallest locality has it or is fetching it from another host.
func (s *swarm) isNewToLocality(h *host, c *blobState) bool {
	isAt := func(p locality) bool { return len(c.presence[p].holders)+len(s.seeders[archAt{h.arch, p}]) > 0 }
	return c.presence[h.localities[0]].fetching == 0 && !isAt(h.localities[0]) && isAt(wholeFleet)
}
