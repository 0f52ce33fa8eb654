package apitest

import (
	"context"

	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

// finishedUpgrade is a fleet at the newest level.
type finishedUpgrade struct{}

func (finishedUpgrade) FleetLevel(context.Context) (fleetlevel.Status, error) {
	return fleetlevel.Sum(fleetlevel.Known, nil), nil
}

func (finishedUpgrade) RaiseFleetLevel(context.Context, string) (string, error) {
	return "the upgrade is already finished", nil
}
