package imageshare

import (
	"slices"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// sites puts the hosts of a fleet into sites, in turn. They are in no zone.
func (f *testFleet) sites(n int) {
	for i, h := range f.hosts {
		h.zone, h.site = "", i%n
	}
}

// bringing waits until a host fetches a layer from another site, and returns it.
func (f *testFleet) bringing() *testHost {
	t := f.tracker()
	for range 1000 {
		time.Sleep(100 * time.Millisecond)
		t.tracker.mu.Lock()
		for _, h := range t.tracker.images[image[0].Digest].hosts {
			for digest, from := range h.fetching {
				if to := f.host(h.name); from != "" && digest > "sha256:layer" && f.host(from).site != to.site && to != t {
					t.tracker.mu.Unlock()
					return to
				}
			}
		}
		t.tracker.mu.Unlock()
	}
	f.t.Fatal("no layer crosses the line")
	return nil
}

// isRunOn has hosts run the image, as others know.
func (f *testFleet) isRunOn(hosts []*testHost) {
	for _, h := range hosts {
		for _, b := range h.parts() {
			h.have.Store(b.Digest, true)
		}
		f.running = append(f.running, h.name)
	}
}

// Hosts that are new in two sites get an image from those that run it there.
func TestNewHostsOfSites(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		f := newTestFleet(t, 60)
		defer f.close()
		f.sites(2)
		f.isRunOn(f.hosts[:30])
		took := f.pullOn(f.hosts[30:])
		if crossed := float64(f.betweenSites.Load()) / imageSize; crossed > 1 {
			t.Errorf("%.2f images have crossed the line", crossed)
		}
		if took > 10*time.Second {
			t.Errorf("it took %s", took)
		}
		f.complete()
	})
}

// The hosts of a site get an image soon from one that runs it there, while it crosses slow lines to other sites.
func TestSlowLines(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		f := newTestFleet(t, 30)
		defer f.close()
		f.sites(3)
		f.lineSpeed = 1 << 20
		f.isRunOn(f.hosts[:1])
		var there []*testHost
		for _, h := range f.hosts[1:] {
			if h.site == f.hosts[0].site {
				there = append(there, h)
			}
		}
		others := make(chan time.Duration)
		go func() {
			others <- f.pullOn(slices.DeleteFunc(slices.Clone(f.hosts[1:]), func(h *testHost) bool { return slices.Contains(there, h) }))
		}()
		time.Sleep(time.Second)
		took := f.pullOn(there)
		t.Logf("the site has the image after %s, the others after %s", took, <-others)
		if took > 20*time.Second {
			t.Errorf("it took %s", took)
		}
		if crossed := float64(f.betweenSites.Load()) / imageSize; crossed > 3 {
			t.Errorf("%.2f images have crossed the lines", crossed)
		}
		f.complete()
	})
}

// An image crosses the line to another site about once, not once for each host there.
func TestSites(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for name, c := range map[string]struct {
		sites  int
		isNew  bool // all agents have just started
		happen func(f *testFleet)
	}{
		"two":                                   {2, false, nil},
		"ten":                                   {10, false, nil},
		"two, and all agents have just started": {2, true, nil},
		"ten, and all agents have just started": {10, true, nil},
		"fifty, and all agents have just started":                {50, true, nil},
		"two, and a host that brings a part to one of them goes": {2, false, func(f *testFleet) { f.bringing().die() }},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "two" {
				longtest.SkipUnlessSoak(t)
			}
			simtest.Run(t, func(t *testing.T) {
				f := newTestFleet(t, 200)
				defer f.close()
				f.sites(c.sites)
				for _, h := range f.hosts {
					h.isNew = c.isNew
				}
				end := f.begin()
				if c.happen != nil {
					c.happen(f)
				}
				took := end()
				crossed := float64(f.betweenSites.Load()) / imageSize
				t.Logf("all have the image after %s; %.2f images have crossed the lines", took.Round(time.Millisecond), crossed)
				if most := 1.5 * float64(c.sites-1); crossed > most {
					t.Errorf("%.2f images have crossed the lines between %d sites, more than %.1f", crossed, c.sites, most)
				}
				if took > 40*time.Second {
					t.Errorf("it took %s", took)
				}
				f.complete()
			})
		})
	}
}

// While one host of a site fetches a blob from another site, the others there wait for it, but not for long. Hosts with older releases, which
// name no neighbours, do not wait.
func TestWaitForNeighbour(t *testing.T) {
	s, now := newSwarm(), time.Now()
	ask := func(name string, at time.Duration, near ...string) string {
		to := make(chan trackerResponse, 1)
		s.handleReport(name, &report{Session: 1, Number: 1, Near: near, Want: []blob{{Digest: "layer", Size: 1 << 20}}}, to, now.Add(at))
		if len(to) == 0 {
			return "none"
		}
		return (<-to).Sources[0].Host
	}
	for _, name := range []string{"a", "b"} {
		s.handleReport(name, &report{Session: 1, Number: 1, Near: []string{"a", "a", "a"}, Have: []string{"layer"}}, nil, now)
	}
	for _, c := range []struct {
		name string
		at   time.Duration
		near []string
		from string
	}{
		{"far-1", 0, []string{"far-1", "far-1", "a"}, "a"},
		{"far-2", time.Second, []string{"far-1", "far-1", "a"}, "none"},
		{"old", time.Second, nil, "b"},
		{"far-3", time.Minute, []string{"far-1", "far-1", "a"}, "none"}, // far-2 goes first
	} {
		if got := ask(c.name, c.at, c.near...); got != c.from {
			t.Errorf("%s gets it from %s, not %s", c.name, got, c.from)
		}
	}
	if from := s.hosts["far-2"].fetching["layer"]; from == "" {
		t.Error("a host waits for ever for another one")
	}
	s.matchWaiting(now.Add(90 * time.Second))
	if from := s.hosts["far-3"].fetching["layer"]; from != "" {
		t.Error("the more hosts fetch it over a slow line, the sooner the next one does")
	}
	s.matchWaiting(now.Add(2 * time.Minute))
	if from := s.hosts["far-3"].fetching["layer"]; from == "" {
		t.Error("a host waits for ever for two others")
	}
}

// When the near host that has an image serves others for long, one further away is asked.
func TestBusyForLong(t *testing.T) {
	s, now := newSwarm(), time.Now()
	near := []string{"near", "near", "near"}
	for i, c := range []struct{ name, from string }{{"a", "near"}, {"b", "near"}, {"c", "far"}} {
		to := make(chan trackerResponse, 1)
		r := report{Session: 1, Number: 1, Near: near, Known: []string{"near", "far"}, Beside: 1, Want: []blob{{Digest: "layer"}}}
		s.handleReport(c.name, &r, to, now.Add(time.Duration(i)*time.Minute))
		if len(to) == 0 {
			t.Errorf("%s waits", c.name)
		} else if got := (<-to).Sources[0].Host; got != c.from {
			t.Errorf("%s gets it from %s, not %s", c.name, got, c.from)
		}
	}
}

// A host's own report says where it is, not that of a host that has named it before.
func TestPlaceOfKnownHost(t *testing.T) {
	s, have, near := newSwarm(), []string{"layer"}, []string{"x", "x", "x"}
	s.handleReport("a", &report{Session: 1, Number: 1, Near: []string{"a", "a", "a"}, Known: []string{"x"}, Beside: 1, Have: have}, nil, time.Now())
	s.handleReport("x", &report{Session: 1, Number: 1, Near: near, Have: have}, nil, time.Now())
	for _, name := range []string{"b", "c"} {
		if got := s.ask(name, report{Session: 1, Number: 1, Near: near, Want: []blob{{Digest: "layer"}}}); len(got) != 1 || got[0].Host != "x" {
			t.Errorf("%s does not get it from its neighbour: %+v", name, got)
		}
	}
}

// A neighbour that is busy with other images is not asked again and again while another host has the blob.
func TestBusyNeighbour(t *testing.T) {
	s := newSwarm()
	near := []string{"near", "near", "near"}
	s.handleReport("near", &report{Session: 1, Number: 1, Near: near, Have: []string{"layer"}}, nil, time.Now())
	ask := func(number uint64, from string) {
		t.Helper()
		got := s.ask("a", report{Session: 1, Number: number, Near: near, Want: []blob{{Digest: "layer"}}})
		if len(got) != 1 || got[0].Host != from {
			t.Errorf("%+v, not %s", got, from)
		}
	}
	ask(1, "near")
	ask(2, "near") // nobody else has it
	s.handleReport("far", &report{Session: 1, Number: 1, Near: []string{"far", "far", "far"}, Have: []string{"layer"}}, nil, time.Now())
	ask(3, "far")
	ask(4, "near")
}

func TestDistance(t *testing.T) {
	const ms = time.Millisecond
	list := []string{"paris", "lyon", "berlin", "tokyo", "here", "next"}
	times := map[string]time.Duration{"next": ms / 2, "lyon": 5 * ms, "paris": 20 * ms, "tokyo": 250 * ms} // berlin is not measured
	if got := findNeighbours("here", list, times); !slices.Equal(got, []string{"here", "lyon", "paris"}) {
		t.Errorf("%q", got)
	}
}
