package imageshare

import (
	"cmp"
	"slices"
	"time"
)

const (
	// maxRegistryPulls is how many blobs of an image the fleet fetches from the registry at the same time.
	maxRegistryPulls = 3
	// maxUploadsPerImage is how many hosts fetch blobs of an image from one host at the same time. With few, the first of them is done soon and
	// becomes a source itself.
	maxUploadsPerImage = 2
	// maxFetchesPerHost is how many blobs a host fetches at the same time.
	maxFetchesPerHost = 3
	// silenceTimeout is how long a host may say nothing before others get the blobs that it was to fetch. Hosts report every longPollTimeout.
	silenceTimeout = 2 * longPollTimeout
	// failureTTL is how long failures of the registry count after the last one. Hosts try again later: if the registry is back then, one of them
	// is enough.
	failureTTL = 5 * time.Second
	// maxComplaints is how many hosts must have failed to get a blob from a host before others are sent there only if the registry has failed
	// them, too. One alone may lie.
	maxComplaints = 2
)

// swarm are the hosts that have or fetch one image, as its tracker knows them. It decides who gets which blob from where. It has no clock and
// does no I/O.
type swarm struct {
	hosts   map[string]*host
	blobs   map[string]*blobState
	seeders map[archAt][]*host // those that seem to have all blobs
	queue   []*host            // those that wait for a source, the longest first

	limits reportedLimits
}

type archAt struct {
	arch     string
	locality locality
}

// blobState is what is known of one blob.
type blobState struct {
	size          int64
	presence      map[locality]blobPresence
	registryPulls map[*host]time.Time // who fetches it from the registry, since when
	failures      int                 // how often the registry did not deliver it lately
	lastFailure   time.Time           // the last time
	lastError     string              // that time, after the host's name
}

type host struct {
	name            string
	zone, arch      string
	localities      []locality // the smallest first
	session, number uint64
	lastReport      time.Time

	want     []blob
	fetching map[string]string // the blobs that it fetches, and from where
	failed   map[failure]bool
	busy     map[string]string // sources that had no time for it lately, by blob

	seederAt    map[archAt]bool // see swarm
	uploads     int
	assignments int             // how often it was named as a source
	complaints  map[string]bool // by hosts that got nothing from it

	response chan<- trackerResponse // nil while it does not wait
}

func newSwarm() *swarm {
	return &swarm{hosts: map[string]*host{}, blobs: map[string]*blobState{}, seeders: map[archAt][]*host{}, limits: reportedLimits{}}
}

func (s *swarm) ensureHost(name string) *host {
	h := s.hosts[name]
	if h == nil {
		h = &host{name: name, fetching: map[string]string{}, failed: map[failure]bool{}, busy: map[string]string{}, seederAt: map[archAt]bool{}, complaints: map[string]bool{}, localities: localitiesOf(nil)}
		s.hosts[name] = h
	}
	return h
}

func (s *swarm) ensureBlob(digest string) *blobState {
	c := s.blobs[digest]
	if c == nil {
		c = &blobState{presence: map[locality]blobPresence{}, registryPulls: map[*host]time.Time{}}
		if len(s.blobs) < maxBlobs {
			s.blobs[digest] = c
		}
	}
	return c
}

// handleReport takes a host's report. answer, if not nil, receives the sources for the blobs that the host wants.
func (s *swarm) handleReport(from string, r *report, to chan<- trackerResponse, now time.Time) {
	h := s.ensureHost(from)
	h.lastReport = now
	if h.session != r.Session {
		if r.Ended && h.session != 0 {
			return // the next pull has begun
		}
		s.releaseAll(h)
		h.session, h.number = r.Session, 0
		if len(h.localities) == 1 { // others stay, because what it has is noted there
			h.localities = localitiesOf(r.Near)
		}
		clear(h.failed)
		s.expireFailures(now)
	}
	if to != nil {
		clear(h.busy)
	}
	if r.Number > h.number {
		h.number, h.zone, h.arch, h.want = r.Number, r.Zone, r.Arch, r.Want
		s.applyReport(h, r, now)
		if r.Ended {
			s.releaseAll(h)
		}
	}
	if to != nil {
		for _, b := range h.want {
			s.markSourceBusy(h, b.Digest) // its source was busy, or the answer that named it was lost
		}
		s.stopWaiting(h)
		h.response = to
		s.queue = append(s.queue, h)
	}
	s.matchWaiting(now)
}

// expireFailures forgets failures of the registry that are over.
func (s *swarm) expireFailures(now time.Time) {
	for _, c := range s.blobs {
		if len(c.registryPulls) == 0 && now.Sub(c.lastFailure) > failureTTL {
			c.failures = 0
		}
	}
}

func (s *swarm) applyReport(h *host, r *report, now time.Time) {
	s.limits.addReport(h.name, r.Limits, now)
	for _, b := range r.Want {
		s.ensureBlob(b.Digest).size = b.Size
	}
	for _, digest := range r.Have {
		s.releaseFetch(h, digest)
		if c := s.ensureBlob(digest); !slices.Contains(c.presence[wholeFleet].holders, h) {
			c.updatePresence(h, func(s *blobPresence) { s.holders, s.last = append(s.holders, h), now })
			clear(h.complaints)
		}
	}
	for _, f := range r.Failed {
		if h.failed[f] {
			continue
		}
		h.failed[f] = true
		if h.fetching[f.Blob] == f.Host {
			s.releaseFetch(h, f.Blob)
		}
		if f.Host == "" {
			c := s.ensureBlob(f.Blob)
			c.failures++
			c.lastFailure = now
			c.lastError = h.name + ": " + r.Why
		} else if of := s.hosts[f.Host]; of != nil {
			of.complaints[h.name] = true
		}
	}
	for _, digest := range r.Busy {
		s.markSourceBusy(h, digest)
	}
	for i, name := range r.Known {
		if o, met := s.hosts[name]; met && o.lastReport.IsZero() || !met && len(s.hosts) < maxHosts {
			places := h.localities
			if i >= r.Beside {
				places = localitiesOf(nil)
			}
			s.addSeeder(s.ensureHost(name), r.Arch, places)
		}
	}
}

// markSourceBusy notes that the source of a blob had no time for a host.
func (s *swarm) markSourceBusy(h *host, digest string) {
	if from := h.fetching[digest]; from != "" {
		h.busy[digest] = from
	}
	s.releaseFetch(h, digest)
}

// releaseFetch ends what a host fetches, for the accounts.
func (s *swarm) releaseFetch(h *host, digest string) {
	from, takes := h.fetching[digest]
	if !takes {
		return
	}
	delete(h.fetching, digest)
	c := s.ensureBlob(digest)
	if from == "" {
		delete(c.registryPulls, h)
		return
	}
	c.updatePresence(h, func(s *blobPresence) { s.fetching-- })
	s.hosts[from].uploads--
}

// releaseAll gives the blobs that a host fetches to others. What it has it keeps.
func (s *swarm) releaseAll(h *host) {
	for digest := range h.fetching {
		s.releaseFetch(h, digest)
	}
	h.want = nil
}

func (s *swarm) stopWaiting(h *host) {
	if h.response != nil {
		h.response = nil
		s.queue = slices.DeleteFunc(s.queue, func(o *host) bool { return o == h })
	}
}

// releaseSilentHosts drops hosts that have been silent for too long.
func (s *swarm) releaseSilentHosts(now time.Time) {
	for _, h := range s.hosts {
		if h.response == nil && now.Sub(h.lastReport) > silenceTimeout {
			s.releaseAll(h)
		}
	}
}

// matchWaiting answers the waiting hosts for which there is a source now, those first that bring a blob to a place where it is new. The way there
// may be slow. So a host sends it there only while it sends nothing else, and has room for a neighbour beside it.
func (s *swarm) matchWaiting(now time.Time) {
	if s.limits.expire(now) {
		for _, c := range s.blobs {
			c.failures = 0 // the limit caused them, so one host is enough to try again
		}
	}
	m := matchRound{busy: map[blobAt]bool{}, untried: map[string]bool{}, now: now}
	for _, m.maxUploads = range []int{1, maxUploadsPerImage} {
		clear(m.busy)
		s.queue = slices.DeleteFunc(s.queue, func(h *host) bool {
			sources := s.assignSources(h, &m)
			if len(sources) == 0 {
				return false
			}
			h.response <- trackerResponse{Sources: sources, Limits: s.limits.remaining(now)} // it has room for one
			h.response = nil
			return true
		})
	}
}

// matchRound is what is found out once for all hosts that wait: there may be hundreds.
type matchRound struct {
	busy       map[blobAt]bool // no source is free for hosts there
	untried    map[string]bool // see hasUntriedHost
	now        time.Time
	maxUploads int // of one host, at most
}

type blobAt struct {
	digest   string
	locality locality
}

// hasUntriedHost reports whether some host has still to ask the registry for a blob.
func (s *swarm) hasUntriedHost(digest string, m *matchRound) bool {
	hopeful, known := m.untried[digest]
	if !known {
		for _, h := range s.hosts {
			if !h.failed[failure{Blob: digest}] && slices.ContainsFunc(h.want, func(b blob) bool { return b.Digest == digest }) {
				hopeful = true
				break
			}
		}
		m.untried[digest] = hopeful
	}
	return hopeful
}

// assignSources assigns sources to the blobs that a host wants, the rarest first.
func (s *swarm) assignSources(h *host, m *matchRound) (list []source) {
	isBusy := func(b blob) bool {
		return m.busy[blobAt{b.Digest, wholeFleet}] || m.busy[blobAt{b.Digest, h.localities[0]}]
	}
	if len(h.fetching) >= maxFetchesPerHost || !slices.ContainsFunc(h.want, func(b blob) bool { return !isBusy(b) }) {
		return nil
	}
	want := slices.DeleteFunc(slices.Clone(h.want), isBusy)
	slices.SortStableFunc(want, func(a, b blob) int {
		return cmp.Compare(len(s.ensureBlob(a.Digest).presence[wholeFleet].holders), len(s.ensureBlob(b.Digest).presence[wholeFleet].holders))
	})
	for _, b := range want {
		if len(h.fetching) >= maxFetchesPerHost {
			break
		}
		if _, twice := h.fetching[b.Digest]; twice {
			continue
		}
		c := s.ensureBlob(b.Digest)
		if s.isNewToLocality(h, c) != (m.maxUploads == 1) {
			continue
		}
		from, some := s.pickHolder(h, b.Digest, c, true, m)
		if !some && h.failed[failure{Blob: b.Digest}] {
			from, some = s.pickHolder(h, b.Digest, c, false, m)
		}
		switch {
		case from != nil:
			from.uploads++
			from.assignments++
			c.startFetch(h, b.Digest, from.name, m.now)
			list = append(list, source{Blob: b.Digest, Host: from.name})
		case some: // they are busy
		case !h.failed[failure{Blob: b.Digest}] && s.mayAskRegistry(c, m.now):
			c.startFetch(h, b.Digest, "", m.now)
			list = append(list, source{Blob: b.Digest})
		case c.isStuck(m.now) || h.failed[failure{Blob: b.Digest}] && len(c.registryPulls) == 0 && !s.hasUntriedHost(b.Digest, m):
			list = append(list, source{Blob: b.Digest, Nowhere: true, Why: c.lastError})
		case h.failed[failure{Blob: b.Digest}]: // others may still ask the registry for it
		default:
			m.busy[blobAt{b.Digest, wholeFleet}] = true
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
func (s *swarm) mayAskRegistry(c *blobState, now time.Time) bool {
	if len(c.registryPulls) > 0 || c.failures > 0 {
		late := 0
		for _, since := range c.registryPulls {
			if now.Sub(since) > c.escalationDelay(len(c.registryPulls)) {
				late++
			}
		}
		return len(c.registryPulls) < 1+2*c.failures || late == len(c.registryPulls)
	}
	all := 0
	for _, o := range s.blobs {
		if len(o.registryPulls) == 1 {
			all++
		}
	}
	return all < maxRegistryPulls
}

// isStuck reports whether the registry has failed a host and keeps another one waiting. All others should say so soon: when it is silent, each
// try takes a minute.
func (c *blobState) isStuck(now time.Time) bool {
	for _, since := range c.registryPulls {
		if c.failures > 0 && now.Sub(since) > fetchTimeout(c.size) {
			return true
		}
	}
	return false
}

// escalationDelay is how long the hosts that fetch a blob may take until one more does. It grows with their number: the way may just be slow.
func (c *blobState) escalationDelay(fetching int) time.Duration {
	return fetchTimeout(c.size) << min(max(fetching-1, 0), 6)
}

// fetchTimeout is how long a blob may take: longer only if less than a megabyte arrives in a second.
func fetchTimeout(size int64) time.Duration {
	return 20*time.Second + time.Duration(size>>20)*time.Second
}
