package anomaly

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// Retention is how long measurements are kept.
const Retention = 15 * time.Minute

const (
	// It is an anomaly if a pod sends less than one part in trafficFactor.
	trafficFactor = 10
	// Beside new warnings, it is an anomaly if a pod sends less than reducedShare. Its answers to Prometheus may be most of the rest.
	reducedShare = 0.75
	// minBytes is more than the keepalives of an idle connection.
	minBytes = 256
)

// Sample is a reading of the counter of a pod's payload.
type Sample struct {
	At    time.Time
	Bytes uint64
}

// Traffic has the samples of a pod, oldest first, or why they cannot be taken.
type Traffic struct {
	// Release 1.2.0 counts other packets, and stores them as "Samples". Neither release may compare its count with that of the other.
	Samples []Sample `json:"Payload,omitempty"`
	Problem string   `json:",omitempty"`
}

// Add adds a sample. A counter or a clock that has gone back begins the series again.
func (t *Traffic) Add(s Sample) {
	if n := len(t.Samples); n > 0 {
		switch last := t.Samples[n-1]; {
		case s.Bytes < last.Bytes, s.At.Before(last.At):
			t.Samples = nil
		case s.At.Sub(last.At) < Interval/2:
			return
		}
	}
	*t = Traffic{Samples: append(t.since(s.At.Add(-Retention)).Samples, s)}
}

func (t Traffic) since(start time.Time) Traffic {
	first, _ := slices.BinarySearchFunc(t.Samples, start, func(s Sample, start time.Time) int { return s.At.Compare(start) })
	t.Samples = t.Samples[first:]
	return t
}

// Span returns the time that the samples cover.
func (t Traffic) Span() time.Duration {
	if len(t.Samples) == 0 {
		return 0
	}
	return t.Samples[len(t.Samples)-1].At.Sub(t.Samples[0].At)
}

// rate returns the bytes per second; nil if there are too few samples.
func (t Traffic) rate() *float64 {
	if t.Span() == 0 {
		return nil
	}
	return new(float64(t.Samples[len(t.Samples)-1].Bytes-t.Samples[0].Bytes) / t.Span().Seconds())
}

// leastWithin returns the bytes of the quietest period of a length, which must be less than the span.
func (t Traffic) leastWithin(period time.Duration) uint64 {
	least := uint64(math.MaxUint64)
	for _, from := range t.Samples {
		if rest := t.since(from.At.Add(max(period-Interval/2, time.Second))).Samples; len(rest) > 0 { // samples are not punctual
			least = min(least, rest[0].Bytes-from.Bytes)
		}
	}
	return least
}

// compareTraffic compares with the old pod's quietest period of the same length, not with its average. So neither a daemon that sends in
// bursts nor the end of a backlog looks like an anomaly. The old pod must show two such periods, because one could be a single burst.
// It is an anomaly if the new pod sends less than minShare of that.
func compareTraffic(old, recent Traffic, minShare float64) Signal {
	s := Signal{Old: old.rate(), New: recent.rate()}
	switch problem := problemOf(old.Problem, recent.Problem); {
	case problem != "":
		return s.with(NotCompared, problem)
	case old.Span() < 2*minWindow:
		return s.with(NotCompared, oldTooShort)
	case *s.Old == 0:
		return s.with(NotCompared, "the old pod sent nothing, except over loopback")
	case recent.Span() < minWindow:
		return s.with(NotCompared, newTooShort)
	}
	period := min(recent.Span(), old.Span()/2)
	switch least := old.leastWithin(period); {
	case least < minBytes:
		return s.with(NotCompared, fmt.Sprintf("the old pod had pauses of %.0f seconds", period.Seconds()))
	case *s.New < minShare*min(float64(least)/period.Seconds(), *s.Old):
		share := *s.New * 100 / *s.Old
		brief := fmt.Sprintf("sends %.0f %% less", 100-math.Ceil(share))
		return s.withAnomaly("the new pod "+brief, brief)
	}
	return s.with(Normal, "")
}
