package wavecheck

import (
	"slices"
	"testing"
)

func TestTheMethodsOfEarlierReleasesWork(t *testing.T) {
	bad, good := Result{Outcome: Failed}, Result{Outcome: Passed}
	r := Round{Outcome: Failed, Hosts: append(slices.Repeat([]Result{good}, 10), bad)}
	for _, c := range []struct{ firstWave, settled, want bool }{{true, true, true}, {true, false, false}, {false, true, false}} {
		if got := r.Blames(c.firstWave, func(string) bool { return c.settled }); got != c.want {
			t.Errorf("Blames for %+v: got %t", c, got)
		}
	}
	for want, old := range map[Outcome][]Result{Failed: {bad, good}, Outage: {bad, bad, good}, Unknown: {bad, {Error: true}}} {
		if got := r.Against(old, nil).Outcome; got != want {
			t.Errorf("Against %v: got %s, want %s", old, got, want)
		}
	}
}
