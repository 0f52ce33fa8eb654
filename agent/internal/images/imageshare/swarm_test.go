package imageshare

import (
	"testing"
	"time"
)

// ask returns what a swarm answers at once; nothing if the host has to wait.
func (s *swarm) ask(from string, r report) []source {
	to := make(chan trackerResponse, 1)
	s.handleReport(from, &r, to, time.Now())
	select {
	case a := <-to:
		return a.Sources
	default:
		return nil
	}
}

// A host that wants a blob twice does not count as two of those that fetch it.
func TestBlobWantedTwice(t *testing.T) {
	s := newSwarm()
	s.handleReport("a", &report{Session: 1, Number: 1, Have: []string{"layer"}}, nil, time.Now())
	if got := s.ask("b", report{Session: 1, Number: 1, Want: []blob{{Digest: "layer"}, {Digest: "layer"}}}); len(got) != 1 || got[0].Host != "a" {
		t.Errorf("%+v", got)
	}
	s.handleReport("b", &report{Session: 1, Number: 2, Have: []string{"layer"}}, nil, time.Now())
	if n := s.hosts["a"].uploads; n != 0 {
		t.Errorf("%d uploads last", n)
	}
}

// That a pull has ended may be heard after the next one on the same host has begun.
func TestLateEnd(t *testing.T) {
	s := newSwarm()
	s.ask("a", report{Session: 1, Number: 1, Want: []blob{{Digest: "layer"}}})
	s.ask("a", report{Session: 2, Number: 1, Want: []blob{{Digest: "layer"}}})
	s.handleReport("a", &report{Session: 1, Number: 2, Ended: true}, nil, time.Now())
	if got := s.ask("b", report{Session: 1, Number: 1, Want: []blob{{Digest: "layer"}}}); len(got) != 0 {
		t.Errorf("two hosts fetch a part from the registry: %+v", got)
	}
}

// When many hosts could not get a blob from the only one that has it, others still try, after the registry has failed them.
func TestLastSource(t *testing.T) {
	s := newSwarm()
	s.handleReport("a", &report{Session: 1, Number: 1, Have: []string{"layer"}}, nil, time.Now())
	want := []blob{{Digest: "layer"}}
	for _, name := range []string{"b", "c", "d"} {
		s.handleReport(name, &report{Session: 1, Number: 1, Failed: []failure{{"layer", "a"}}, Ended: true}, nil, time.Now())
	}
	if got := s.ask("e", report{Session: 1, Number: 1, Want: want}); len(got) != 1 || got[0].Host != "" {
		t.Errorf("at first: %+v, not the registry", got)
	}
	if got := s.ask("e", report{Session: 1, Number: 2, Want: want, Failed: []failure{{"layer", ""}}}); len(got) != 1 || got[0].Host != "a" {
		t.Errorf("then: %+v, not a", got)
	}
}

// A host that gets nothing because its source is busy is sent to another one that has the blob.
func TestNextSource(t *testing.T) {
	s := newSwarm()
	for _, name := range []string{"a", "b"} {
		s.handleReport(name, &report{Session: 1, Number: 1, Have: []string{"layer"}}, nil, time.Now())
	}
	r := report{Session: 1, Number: 1, Want: []blob{{Digest: "layer"}}}
	first := s.ask("c", r)
	r.Number++
	if second := s.ask("c", r); len(first) != 1 || len(second) != 1 || first[0] == second[0] {
		t.Errorf("%+v, then %+v", first, second)
	}
}

// When the registry has failed all hosts and is back when they try again, one of them fetches the blob, not all.
func TestRegistryIsBack(t *testing.T) {
	s, now, asked := newSwarm(), time.Now(), 0
	want := []blob{{Digest: "layer"}}
	hosts := []string{"a", "b", "c", "d", "e", "f"}
	for _, name := range hosts {
		s.handleReport(name, &report{Session: 1, Number: 1, Want: want}, make(chan trackerResponse, 1), now)
		s.handleReport(name, &report{Session: 1, Number: 2, Failed: []failure{{Blob: "layer"}}, Ended: true}, nil, now)
	}
	for i, name := range hosts {
		to := make(chan trackerResponse, 1)
		s.handleReport(name, &report{Session: 2, Number: 1, Want: want}, to, now.Add(10*time.Second+time.Duration(i)*time.Millisecond))
		asked += len(to)
	}
	if asked != 1 {
		t.Errorf("%d hosts ask the registry", asked)
	}
}
