package agent

import "time"

// stageCheck is what this host knows about the stage of an update in waves, besides its stored number.
type stageCheck struct {
	untried bool      // see daemonset.Decision.Untried
	before  uint      // the stage before a jump to the last one that is in doubt
	until   time.Time // when the doubt is resolved; zero if there is none
}
