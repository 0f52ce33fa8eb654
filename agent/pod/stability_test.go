package pod

import (
	"testing"
	"time"
)

// No agent ran when the container became stable again. A single exit that the next agent finds is not a repeated failure.
func TestStabilityReturnsWhileNoAgentRuns(t *testing.T) {
	var s stability
	at := time.Unix(1000, 0)
	s.recordExit(at)
	s.recordExit(at)
	if s.Unstable.IsZero() {
		t.Fatal("the container is stable after two exits")
	}
	s.Recovered = at
	if s.recordExit(at.Add(time.Hour)); !s.Unstable.IsZero() {
		t.Errorf("the container is unstable after it has worked for an hour: %+v", s)
	}
}
