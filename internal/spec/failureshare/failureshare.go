// Package failureshare decides how many pods have to fail before that counts. In a large fleet, some pod always fails for reasons of its
// own. The planner applies these rules to the states of pods, and wave checks apply them to the results of queries.
package failureshare

const (
	// haltShare: after the first wave, one in this many updated pods has to fail to halt an update.
	haltShare = 10
	// outageShare: one in this many old pods has to fail for an outage.
	outageShare = 10
	// minOutagePods is how many old pods have to fail for an outage, if there are that many. One among several may be a coincidence.
	minOutagePods = 2
)

// HaltsUpdate reports whether so many of the updated pods fail that the update halts. It is true if there are no updated pods.
func HaltsUpdate(failing, updated int) bool { return failing*haltShare >= updated }

// IsOutage reports whether so many of the pods that the update has not reached fail that the cause is not the update.
func IsOutage(failing, old int) bool {
	return MayBeOutage(failing, old) && failing >= min(old, minOutagePods)
}

// MayBeOutage is like IsOutage, but one failing pod can be enough.
func MayBeOutage(failing, old int) bool { return failing > 0 && failing*outageShare >= old }
