package api

import (
	"testing"

	"github.com/picketd/picket/internal/fleetinfo"
)

func TestPodsGetNoListOfDoors(t *testing.T) {
	describe := describer(func() fleetinfo.Info { return fleetinfo.Info{Doors: []fleetinfo.Door{{Name: "web1"}}} })
	isUnreachable := func(string) bool { return true }
	if got := describe.doorAdvice(identity{}, isUnreachable); got != ". Run this on a door: web1" {
		t.Errorf("a user gets %q", got)
	}
	if got := describe.doorAdvice(identity{account: &serviceAccount{}}, isUnreachable); got != "" {
		t.Errorf("a pod gets %q", got)
	}
}
