package imageshare

import (
	"cmp"
	"slices"
	"time"
)

const (
	// pullsOutside is how many blobs of an image the fleet fetches from the registry at the same time.
	pullsOutside = 3
	// uploadsOfImage is how many hosts fetch blobs of an image from one host at the same time. With few, the first of them is done soon and
	// becomes a source itself.
	uploadsOfImage = 2
	// sourcesAtOnce is how many blobs a host fetches at the same time.
	sourcesAtOnce = 3
	// silentAfter is how long a host may say nothing before others get the blobs that it was to fetch. Hosts report every answerWithin.
	silentAfter = 2 * answerWithin
	// failuresCount is how long failures of the registry count after the last one. Hosts try again later: if the registry is back then, one of them
	// is enough.
	failuresCount = 5 * time.Second
	// maxComplaints is how many hosts must have failed to get a blob from a host before others are sent there only if the registry has failed
	// them, too. One alone may lie.
	maxComplaints = 2
)

// swarm are the hosts that have or fetch one image, as its tracker knows them. It decides who gets which blob from where. It has no clock and
// does no I/O.
type swarm struct {
	hosts map[string]*host
	blobs map[string]*copies
	whole map[archAt][]*host // those that seem to have all blobs
	queue []*host            // those that wait for a source, the longest first

	limits reportedLimits
}

type archAt struct {
	arch  string
	place place
}

// copies is what is known of one blob.
type copies struct {
	size     int64
	places   map[place]spread
	outside  map[*host]time.Time // who fetches it from the registry, since when
	failures int                 // how often the registry did not deliver it lately
	failed   time.Time           // the last time
	why      string              // that time, after the host's name
}

type host struct {
	name            string
	zone, arch      string
	places          []place // the smallest first
	session, number uint64
	heard           time.Time

	want   []blob
	taking map[string]string // the blobs that it fetches, and from where
	failed map[failure]bool
	busy   map[string]string // sources that had no time for it lately, by blob

	whole      map[archAt]bool // see swarm
	uploads    int
	named      int             // how often it was named as a source
	complaints map[string]bool // by hosts that got nothing from it

	answer chan<- answer // nil while it does not wait
}

func newSwarm() *swarm {
	return &swarm{hosts: map[string]*host{}, blobs: map[string]*copies{}, whole: map[archAt][]*host{}, limits: reportedLimits{}}
}

func (s *swarm) host(name string) *host {
	h := s.hosts[name]
	if h == nil {
		h = &host{name: name, taking: map[string]string{}, failed: map[failure]bool{}, busy: map[string]string{}, whole: map[archAt]bool{}, complaints: map[string]bool{}, places: placesOf(nil)}
		s.hosts[name] = h
	}
	return h
}

func (s *swarm) copies(digest string) *copies {
	c := s.blobs[digest]
	if c == nil {
		c = &copies{places: map[place]spread{}, outside: map[*host]time.Time{}}
		if len(s.blobs) < maxBlobs {
			s.blobs[digest] = c
		}
	}
	return c
}

// hear takes a host's report. answer, if not nil, receives the sources for the blobs that the host wants.
func (s *swarm) hear(from string, r *report, to chan<- answer, now time.Time) {
	h := s.host(from)
	h.heard = now
	if h.session != r.Session {
		if r.Ended && h.session != 0 {
			return // the next pull has begun
		}
		s.drop(h)
		h.session, h.number = r.Session, 0
		if len(h.places) == 1 { // others stay, because what it has is noted there
			h.places = placesOf(r.Near)
		}
		clear(h.failed)
		s.forgive(now)
	}
	if to != nil {
		clear(h.busy)
	}
	if r.Number > h.number {
		h.number, h.zone, h.arch, h.want = r.Number, r.Zone, r.Arch, r.Want
		s.learn(h, r, now)
		if r.Ended {
			s.drop(h)
		}
	}
	if to != nil {
		for _, b := range h.want {
			s.postpone(h, b.Digest) // its source was busy, or the answer that named it was lost
		}
		s.stopWaiting(h)
		h.answer = to
		s.queue = append(s.queue, h)
	}
	s.match(now)
}

// forgive forgets failures of the registry that are over.
func (s *swarm) forgive(now time.Time) {
	for _, c := range s.blobs {
		if len(c.outside) == 0 && now.Sub(c.failed) > failuresCount {
			c.failures = 0
		}
	}
}

func (s *swarm) learn(h *host, r *report, now time.Time) {
	s.limits.learn(h.name, r.Limits, now)
	for _, b := range r.Want {
		s.copies(b.Digest).size = b.Size
	}
	for _, digest := range r.Have {
		s.release(h, digest)
		if c := s.copies(digest); !slices.Contains(c.places[everywhere].holders, h) {
			c.spreads(h, func(s *spread) { s.holders, s.last = append(s.holders, h), now })
			clear(h.complaints)
		}
	}
	for _, f := range r.Failed {
		if h.failed[f] {
			continue
		}
		h.failed[f] = true
		if h.taking[f.Blob] == f.Host {
			s.release(h, f.Blob)
		}
		if f.Host == "" {
			c := s.copies(f.Blob)
			c.failures++
			c.failed = now
			c.why = h.name + ": " + r.Why
		} else if of := s.hosts[f.Host]; of != nil {
			of.complaints[h.name] = true
		}
	}
	for _, digest := range r.Busy {
		s.postpone(h, digest)
	}
	for i, name := range r.Known {
		if o, met := s.hosts[name]; met && o.heard.IsZero() || !met && len(s.hosts) < maxHosts {
			places := h.places
			if i >= r.Beside {
				places = placesOf(nil)
			}
			s.know(s.host(name), r.Arch, places)
		}
	}
}

// postpone notes that the source of a blob had no time for a host.
func (s *swarm) postpone(h *host, digest string) {
	if from := h.taking[digest]; from != "" {
		h.busy[digest] = from
	}
	s.release(h, digest)
}

// release ends what a host fetches, for the accounts.
func (s *swarm) release(h *host, digest string) {
	from, takes := h.taking[digest]
	if !takes {
		return
	}
	delete(h.taking, digest)
	c := s.copies(digest)
	if from == "" {
		delete(c.outside, h)
		return
	}
	c.spreads(h, func(s *spread) { s.fetching-- })
	s.hosts[from].uploads--
}

// drop gives the blobs that a host fetches to others. What it has it keeps.
func (s *swarm) drop(h *host) {
	for digest := range h.taking {
		s.release(h, digest)
	}
	h.want = nil
}

func (s *swarm) stopWaiting(h *host) {
	if h.answer != nil {
		h.answer = nil
		s.queue = slices.DeleteFunc(s.queue, func(o *host) bool { return o == h })
	}
}

// sweep drops hosts that have been silent for too long.
func (s *swarm) sweep(now time.Time) {
	for _, h := range s.hosts {
		if h.answer == nil && now.Sub(h.heard) > silentAfter {
			s.drop(h)
		}
	}
}

// match answers the waiting hosts for which there is a source now, those first that bring a blob to a place where it is new. The way there
// may be slow. So a host sends it there only while it sends nothing else, and has room for a neighbour beside it.
func (s *swarm) match(now time.Time) {
	if s.limits.expire(now) {
		for _, c := range s.blobs {
			c.failures = 0 // the limit caused them, so one host is enough to try again
		}
	}
	m := matching{busy: map[blobAt]bool{}, hopeful: map[string]bool{}, now: now}
	for _, m.uploads = range []int{1, uploadsOfImage} {
		clear(m.busy)
		s.queue = slices.DeleteFunc(s.queue, func(h *host) bool {
			sources := s.sources(h, &m)
			if len(sources) == 0 {
				return false
			}
			h.answer <- answer{Sources: sources, Limits: s.limits.remaining(now)} // it has room for one
			h.answer = nil
			return true
		})
	}
}

// matching is what is found out once for all hosts that wait: there may be hundreds.
type matching struct {
	busy    map[blobAt]bool // no source is free for hosts there
	hopeful map[string]bool // see isHopeful
	now     time.Time
	uploads int // of one host, at most
}

type blobAt struct {
	digest string
	place  place
}

// isHopeful reports whether some host has still to ask the registry for a blob.
func (s *swarm) isHopeful(digest string, m *matching) bool {
	hopeful, known := m.hopeful[digest]
	if !known {
		for _, h := range s.hosts {
			if !h.failed[failure{Blob: digest}] && slices.ContainsFunc(h.want, func(b blob) bool { return b.Digest == digest }) {
				hopeful = true
				break
			}
		}
		m.hopeful[digest] = hopeful
	}
	return hopeful
}

// sources assigns sources to the blobs that a host wants, the rarest first.
func (s *swarm) sources(h *host, m *matching) (list []source) {
	isBusy := func(b blob) bool {
		return m.busy[blobAt{b.Digest, everywhere}] || m.busy[blobAt{b.Digest, h.places[0]}]
	}
	if len(h.taking) >= sourcesAtOnce || !slices.ContainsFunc(h.want, func(b blob) bool { return !isBusy(b) }) {
		return nil
	}
	want := slices.DeleteFunc(slices.Clone(h.want), isBusy)
	slices.SortStableFunc(want, func(a, b blob) int {
		return cmp.Compare(len(s.copies(a.Digest).places[everywhere].holders), len(s.copies(b.Digest).places[everywhere].holders))
	})
	for _, b := range want {
		if len(h.taking) >= sourcesAtOnce {
			break
		}
		if _, twice := h.taking[b.Digest]; twice {
			continue
		}
		c := s.copies(b.Digest)
		if s.isNew(h, c) != (m.uploads == 1) {
			continue
		}
		from, some := s.holder(h, b.Digest, c, true, m)
		if !some && h.failed[failure{Blob: b.Digest}] {
			from, some = s.holder(h, b.Digest, c, false, m)
		}
		switch {
		case from != nil:
			from.uploads++
			from.named++
			c.take(h, b.Digest, from.name, m.now)
			list = append(list, source{Blob: b.Digest, Host: from.name})
		case some: // they are busy
		case !h.failed[failure{Blob: b.Digest}] && s.mayAskRegistry(c, m.now):
			c.take(h, b.Digest, "", m.now)
			list = append(list, source{Blob: b.Digest})
		case c.isStuck(m.now) || h.failed[failure{Blob: b.Digest}] && len(c.outside) == 0 && !s.isHopeful(b.Digest, m):
			list = append(list, source{Blob: b.Digest, Nowhere: true, Why: c.why})
		case h.failed[failure{Blob: b.Digest}]: // others may still ask the registry for it
		default:
			m.busy[blobAt{b.Digest, everywhere}] = true
		}
	}
	h.want = slices.DeleteFunc(slices.Clone(h.want), func(b blob) bool {
		return slices.ContainsFunc(list, func(s source) bool { return s.Blob == b.Digest })
	})
	return list
}

// mayAskRegistry reports whether one more host may fetch a blob from the registry. Usually one does, and not too many for all blobs together.
// When the registry fails hosts, ever more try, because some may have a login or a way to it that others lack. When hosts take very long,
// another one tries too.
func (s *swarm) mayAskRegistry(c *copies, now time.Time) bool {
	if len(c.outside) > 0 || c.failures > 0 {
		late := 0
		for _, since := range c.outside {
			if now.Sub(since) > c.patience(len(c.outside)) {
				late++
			}
		}
		return len(c.outside) < 1+2*c.failures || late == len(c.outside)
	}
	all := 0
	for _, o := range s.blobs {
		if len(o.outside) == 1 {
			all++
		}
	}
	return all < pullsOutside
}

// isStuck reports whether the registry has failed a host and keeps another one waiting. All others should say so soon: when it is silent, each
// try takes a minute.
func (c *copies) isStuck(now time.Time) bool {
	for _, since := range c.outside {
		if c.failures > 0 && now.Sub(since) > patience(c.size) {
			return true
		}
	}
	return false
}

// patience is how long the hosts that fetch a blob may take until one more does. It grows with their number: the way may just be slow.
func (c *copies) patience(fetching int) time.Duration {
	return patience(c.size) << min(max(fetching-1, 0), 6)
}

// patience is how long a blob may take: longer only if less than a megabyte arrives in a second.
func patience(size int64) time.Duration {
	return 20*time.Second + time.Duration(size>>20)*time.Second
}
