package imageshare

import (
	"cmp"
	"time"
)

// locality has the hosts that name the same neighbour for one of the distances.
type locality struct {
	distance  int // its index
	neighbour string
}

// wholeFleet is the last place of every host.
var wholeFleet = locality{distance: len(distanceThresholds)}

// localitiesOf returns the places of a host, the smallest first. Older releases name no neighbours.
func localitiesOf(neighbours []string) (list []locality) {
	for i, name := range neighbours[:min(len(neighbours), len(distanceThresholds))] {
		list = append(list, locality{i, name})
	}
	return append(list, wholeFleet)
}

// blobPresence is how far a blob is in one place.
type blobPresence struct {
	holders  []*host
	fetching int       // hosts that get it from others
	last     time.Time // when a host began to get it, or had it
}

// addSeeder notes that a host in these places seems to have all blobs for an architecture.
func (s *swarm) addSeeder(h *host, arch string, places []locality) {
	for _, p := range places {
		if at := (archAt{arch, p}); !h.seederAt[at] {
			h.seederAt[at] = true
			s.seeders[at] = append(s.seeders[at], h)
		}
	}
}

// pickHolder returns the best host to fetch a blob from, of those that are reliable or of the others: one in the smallest place possible. While the blob
// spreads in a place, hosts there wait for it, so that few fetch it from far away. If nothing happens there for long, another one does. holder
// returns nil if all are busy; some reports whether there are any.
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
	if !some && busy != nil { // it is the only one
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

// isBetterThan reports whether a host is a better source than another one in the same place.
func (h *host) isBetterThan(than *host, zone string) bool {
	if here, there := h.zone == zone, than.zone == zone; here != there {
		return here
	}
	return cmp.Or(cmp.Compare(h.uploads, than.uploads), cmp.Compare(h.assignments, than.assignments)) < 0
}

// startFetch notes that a host begins to fetch a blob; from is "" for the registry.
func (c *blobState) startFetch(h *host, digest, from string, now time.Time) {
	h.fetching[digest] = from
	if from == "" {
		c.registryPulls[h] = now
	} else {
		c.updatePresence(h, func(s *blobPresence) { s.fetching, s.last = s.fetching+1, now })
	}
}

// updatePresence changes what is known of a blob where a host is.
func (c *blobState) updatePresence(h *host, change func(*blobPresence)) {
	for _, p := range h.localities {
		there := c.presence[p]
		change(&there)
		c.presence[p] = there
	}
}

// isNewToLocality reports whether others have a blob, and nobody in a host's place has it or gets it from them.
func (s *swarm) isNewToLocality(h *host, c *blobState) bool {
	isAt := func(p locality) bool { return len(c.presence[p].holders)+len(s.seeders[archAt{h.arch, p}]) > 0 }
	return c.presence[h.localities[0]].fetching == 0 && !isAt(h.localities[0]) && isAt(wholeFleet)
}
