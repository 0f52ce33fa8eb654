package imageshare

import (
	"cmp"
	"slices"
	"time"
)

const (
	// maxRegistryPulls is how many blobs of an image the fleet fetches from the registry concurrently.
	maxRegistryPulls = 3
	// maxUploadsPerImage limits a host's concurrent uploads of one image. With few uploads, the first client finishes early and becomes a
	// source itself.
	maxUploadsPerImage = 2
	// maxFetchesPerHost is how many blobs a host fetches concurrently.
	maxFetchesPerHost = 3
	// silenceTimeout is how long a host may send no report before its blobs are reassigned. Hosts report every longPollTimeout.
	silenceTimeout = 2 * longPollTimeout
	// failureTTL is how long registry failures count after the last one. If the registry has recovered when hosts retry, one pull is
	// enough.
	failureTTL = 5 * time.Second
	// maxComplaints is how many hosts must report failures of a source before it counts as unreliable; a single host may lie. An unreliable
	// source is assigned only to hosts whose registry pull has failed too.
	maxComplaints = 2
)

// swarm is a tracker's state for one image: the hosts that have or fetch it. It assigns sources to blobs. It reads no clock and does no
// I/O.
type swarm struct {
	hosts   map[string]*host
	blobs   map[string]*blobState
	seeders map[archAt][]*host // hosts that appear to have all blobs
	queue   []*host            // hosts that wait for a source, the longest waiting first

	limits reportedLimits
}

type archAt struct {
	arch     string
	locality locality
}

// blobState is the state of one blob in a swarm.
type blobState struct {
	size          int64
	presence      map[locality]blobPresence
	registryPulls map[*host]time.Time // start times of the registry pulls in progress
	failures      int                 // recent failures of the registry
	lastFailure   time.Time
	lastError     string // prefixed with the host's name
}

type host struct {
	name            string
	zone, arch      string
	localities      []locality // the smallest first
	session, number uint64
	lastReport      time.Time

	want     []blob
	fetching map[string]string // the source of each blob in progress; "" is the registry
	failed   map[failure]bool
	busy     map[string]string // sources that were recently busy, by blob

	seederAt    map[archAt]bool // its entries in swarm.seeders
	uploads     int
	assignments int             // how often it was assigned as a source
	complaints  map[string]bool // hosts that failed to fetch from it

	response chan<- trackerResponse // nil unless the host is waiting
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

// handleReport applies a host's report. to, if not nil, receives the sources for the blobs that the host needs.
func (s *swarm) handleReport(from string, r *report, to chan<- trackerResponse, now time.Time) {
	h := s.ensureHost(from)
	h.lastReport = now
	if h.session != r.Session {
		if r.Ended && h.session != 0 {
			return // the next pull has begun
		}
		s.releaseAll(h)
		h.session, h.number = r.Session, 0
		if len(h.localities) == 1 { // known localities are kept, because the host's blobs are recorded in them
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
			s.markSourceBusy(h, b.Digest) // the source was busy, or the response that assigned it was lost
		}
		s.stopWaiting(h)
		h.response = to
		s.queue = append(s.queue, h)
	}
	s.matchWaiting(now)
}

// expireFailures resets registry failures that are older than failureTTL.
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
		if o, known := s.hosts[name]; (known && o.lastReport.IsZero()) || (!known && len(s.hosts) < maxHosts) {
			places := h.localities
			if i >= r.Beside {
				places = localitiesOf(nil)
			}
			s.addSeeder(s.ensureHost(name), r.Arch, places)
		}
	}
}

// markSourceBusy records that the source of a blob was too busy for a host, and releases the fetch.
func (s *swarm) markSourceBusy(h *host, digest string) {
	if from := h.fetching[digest]; from != "" {
		h.busy[digest] = from
	}
	s.releaseFetch(h, digest)
}

// releaseFetch removes a host's fetch of a blob from the accounting.
func (s *swarm) releaseFetch(h *host, digest string) {
	from, ok := h.fetching[digest]
	if !ok {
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

// releaseAll releases a host's fetches, so that they can be reassigned. The host remains a source for the blobs that it has.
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

// releaseSilentHosts releases the fetches of hosts that have not reported within silenceTimeout.
func (s *swarm) releaseSilentHosts(now time.Time) {
	for _, h := range s.hosts {
		if h.response == nil && now.Sub(h.lastReport) > silenceTimeout {
			s.releaseAll(h)
		}
	}
}

// releaseFailedHosts gives the fetches of failed hosts to waiting hosts. A host that has reported since its failure is still working.
func (s *swarm) releaseFailedHosts(failed map[string]time.Time, now time.Time) {
	released := false
	for name, since := range failed {
		if h := s.hosts[name]; h != nil && since.After(h.lastReport) && len(h.fetching)+len(h.want) > 0 {
			s.releaseAll(h)
			released = true
		}
	}
	if released {
		s.matchWaiting(now)
	}
}

// matchWaiting responds to the waiting hosts for which a source is available. Transfers into a locality that lacks the blob come first.
// They may be slow, so only an idle source starts one, which leaves it an upload slot for a neighbour.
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
			h.response <- trackerResponse{Sources: sources, Limits: s.limits.remaining(now)} // buffered, never blocks
			h.response = nil
			return true
		})
	}
}

// matchRound caches results for one pass over the waiting hosts, of which there may be hundreds.
type matchRound struct {
	busy       map[blobAt]bool // no source is free for hosts in the locality
	untried    map[string]bool // results of hasUntriedHost
	now        time.Time
	maxUploads int // for each source
}

type blobAt struct {
	digest   string
	locality locality
}

// hasUntriedHost reports whether some host needs a blob and has not failed to get it from the registry yet.
func (s *swarm) hasUntriedHost(digest string, m *matchRound) bool {
	untried, known := m.untried[digest]
	if !known {
		for _, h := range s.hosts {
			if !h.failed[failure{Blob: digest}] && slices.ContainsFunc(h.want, func(b blob) bool { return b.Digest == digest }) {
				untried = true
				break
			}
		}
		m.untried[digest] = untried
	}
	return untried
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
		case some: // all sources are busy
		case !h.failed[failure{Blob: b.Digest}] && s.mayAskRegistry(c, m.now):
			c.startFetch(h, b.Digest, "", m.now)
			list = append(list, source{Blob: b.Digest})
		case c.isStuck(m.now) || (h.failed[failure{Blob: b.Digest}] && len(c.registryPulls) == 0 && !s.hasUntriedHost(b.Digest, m)):
			list = append(list, source{Blob: b.Digest, Nowhere: true, Why: c.lastError})
		case h.failed[failure{Blob: b.Digest}]: // other hosts may still try the registry
		default:
			m.busy[blobAt{b.Digest, wholeFleet}] = true
		}
	}
	h.want = slices.DeleteFunc(slices.Clone(h.want), func(b blob) bool {
		return slices.ContainsFunc(list, func(s source) bool { return s.Blob == b.Digest })
	})
	return list
}

// mayAskRegistry reports whether one more host may fetch a blob from the registry. Normally one host does, within maxRegistryPulls. After
// failures more and more hosts try, because some may have credentials or a route that others lack. If all pulls are overdue, one more host
// tries.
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

// isStuck reports whether the registry has failed for one host and another host's pull is overdue. The remaining hosts should then fail
// quickly, because each attempt at an unresponsive registry takes a minute.
func (c *blobState) isStuck(now time.Time) bool {
	for _, since := range c.registryPulls {
		if c.failures > 0 && now.Sub(since) > fetchTimeout(c.size) {
			return true
		}
	}
	return false
}

// escalationDelay is how long the hosts that fetch a blob may take before one more host starts. It grows with their number, because the
// link may just be slow.
func (c *blobState) escalationDelay(fetching int) time.Duration {
	return fetchTimeout(c.size) << min(max(fetching-1, 0), 6)
}

// fetchTimeout is how long a blob takes at a megabyte per second, plus a margin.
func fetchTimeout(size int64) time.Duration {
	return 20*time.Second + time.Duration(size>>20)*time.Second
}
