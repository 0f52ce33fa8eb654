package imageshare

import (
	"context"
	"sync"
	"time"
)

const (
	// longPollTimeout is how long the tracker holds a request for which it has no source.
	longPollTimeout = 20 * time.Second
	// reconnectTimeout is how long a disconnected host may take to reconnect before its blobs are reassigned.
	reconnectTimeout = 3 * time.Second
	// failureCheckInterval is how often waiting hosts and their tracker look for failed hosts.
	failureCheckInterval = 2 * time.Second
	// imageTTL is how long a tracker keeps an image after the last report. By then, statuses show which hosts run the image.
	imageTTL = 10 * time.Minute
	// maxImages and maxWaiting bound the memory of a tracker: the tracked images and the waiting hosts.
	maxImages  = 64
	maxWaiting = 512
	// retryAfterSeconds is the delay that an overloaded tracker requests.
	retryAfterSeconds = 5
)

// tracker holds the swarms of the images that this host tracks. The state is in memory and may be lost, because every report is complete.
type tracker struct {
	failed func() map[string]time.Time // see Config.Failed

	mu      sync.Mutex
	images  map[string]*trackedImage
	waiting int
	closed  bool
}

type trackedImage struct {
	*swarm
	lastReport time.Time
	expiry     *time.Timer
	checkDue   bool // a call of checkFailures is scheduled
}

// ensureImage returns the swarm of an image, or nil if the tracker is closed or full. The caller holds the lock.
func (t *tracker) ensureImage(image string, now time.Time) *trackedImage {
	s := t.images[image]
	if s == nil {
		if t.closed || len(t.images) >= maxImages {
			return nil
		}
		s = &trackedImage{swarm: newSwarm()}
		s.expiry = time.AfterFunc(imageTTL, func() { t.expireImage(image) })
		if t.images == nil {
			t.images = map[string]*trackedImage{}
		}
		t.images[image] = s
	}
	s.lastReport = now
	return s
}

func (t *tracker) expireImage(image string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.images[image]
	if s == nil {
		return // the tracker was closed at this moment
	}
	if rest := imageTTL - time.Since(s.lastReport); rest > 0 {
		s.expiry.Reset(rest)
		return
	}
	delete(t.images, image)
}

// close stops the timers. Later reports are rejected.
func (t *tracker) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	for _, s := range t.images {
		s.expiry.Stop()
	}
	clear(t.images)
}

// handleReport applies a report. It returns false if the tracker has no room for the image.
func (t *tracker) handleReport(from string, r *report) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	s := t.ensureImage(r.Image, now)
	if s == nil {
		return false
	}
	s.handleReport(from, r, nil, now)
	return true
}

// awaitSources applies a report and waits for sources, at most for longPollTimeout.
func (t *tracker) awaitSources(ctx context.Context, from string, r *report) trackerResponse {
	to := make(chan trackerResponse, 1)
	s, later := t.addWaiter(from, r, to)
	if s == nil {
		return later
	}
	timeout := time.NewTimer(longPollTimeout)
	defer timeout.Stop()
	select {
	case a := <-to:
		t.removeWaiter(s, from, to, false)
		return a
	case <-timeout.C:
		t.removeWaiter(s, from, to, false)
	case <-ctx.Done():
		t.removeWaiter(s, from, to, true)
	}
	select {
	case a := <-to: // sent just before the waiter was removed
		return a
	default:
		return trackerResponse{}
	}
}

func (t *tracker) addWaiter(from string, r *report, to chan<- trackerResponse) (*trackedImage, trackerResponse) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	s := t.ensureImage(r.Image, now)
	if s == nil || t.waiting >= maxWaiting {
		return nil, trackerResponse{Later: retryAfterSeconds}
	}
	t.waiting++
	s.releaseSilentHosts(now)
	s.handleReport(from, r, to, now)
	t.scheduleCheck(s)
	return s, trackerResponse{}
}

// scheduleCheck keeps checkFailures running while hosts wait. The caller holds the lock.
func (t *tracker) scheduleCheck(s *trackedImage) {
	if !s.checkDue && len(s.queue) > 0 {
		s.checkDue = true
		time.AfterFunc(failureCheckInterval, func() { t.checkFailures(s) })
	}
}

// checkFailures reassigns the blobs of the hosts that have failed since their last report.
func (t *tracker) checkFailures(s *trackedImage) {
	failed := t.failed()
	t.mu.Lock()
	defer t.mu.Unlock()
	s.releaseFailedHosts(failed, time.Now())
	s.checkDue = false
	t.scheduleCheck(s)
}

// removeWaiter ends a host's long poll. If the connection is gone and the host does not reconnect in time, its blobs are reassigned.
func (t *tracker) removeWaiter(s *trackedImage, from string, to chan<- trackerResponse, gone bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waiting--
	h := s.hosts[from]
	if h.response == to {
		s.stopWaiting(h)
	}
	if !gone || len(h.fetching) == 0 {
		return
	}
	lastReport := h.lastReport
	time.AfterFunc(reconnectTimeout, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if h.lastReport.Equal(lastReport) {
			s.releaseAll(h)
			s.matchWaiting(time.Now())
		}
	})
}
