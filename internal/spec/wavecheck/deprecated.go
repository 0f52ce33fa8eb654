package wavecheck

import (
	"errors"
	"slices"

	"github.com/picketd/picket/internal/spec/failureshare"
)

// Programs that were written against version 1.0.0 reach these methods through daemonset.Why.Check.

// Blames reports whether enough hosts fail for the round to count against the revision. settled reports whether a host has run its pod for
// so long that the query cannot see the previous pod.
//
// Deprecated: One round no longer decides. Read Result.Failing.
func (r Round) Blames(firstWave bool, settled func(host string) bool) bool {
	failed := slices.DeleteFunc(filter(r.Hosts, Failed), func(h Result) bool { return !settled(h.Host) })
	return len(failed) > 0 && (firstWave || failureshare.HaltsUpdate(len(failed), len(r.Hosts)))
}

// Against compares a failed round with the results of hosts that are not updated. One failure among several hosts is no outage.
//
// Deprecated: The Outcome of a door's round already includes this comparison.
func (r Round) Against(old []Result, err error) Round {
	if i := slices.IndexFunc(old, func(h Result) bool { return h.Error }); i >= 0 {
		err = errors.New(old[i].Message)
	}
	switch failed := filter(old, Failed); {
	case err != nil:
		return r.withoutOldResults(err)
	case failureshare.IsOutage(len(failed), len(old)):
		return r.withOutage(failed)
	}
	return r
}
