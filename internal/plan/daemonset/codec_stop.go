package daemonset

import (
	"slices"

	"github.com/picketd/picket/internal/protocol/exits"
)

// lastStopTag precedes Status.LastStop: an index of uncleanStops 1, exit code 1.
const lastStopTag = 0xf3

var uncleanStops = []exits.Cause{exits.StopCrashed, exits.StopKilled}

func appendLastStop(b []byte, o exits.Outcome) []byte {
	if !o.IsUncleanStop() {
		return b
	}
	return append(b, lastStopTag, byte(slices.Index(uncleanStops, o.Cause)), byte(o.Code))
}

func (r *reader) readLastStop() exits.Outcome {
	if !r.skipTag(lastStopTag) {
		return exits.Outcome{}
	}
	b := r.readBytes(2)
	if int(b[0]) >= len(uncleanStops) { // a later release may add causes
		return exits.Outcome{}
	}
	return exits.Outcome{Cause: uncleanStops[b[0]], Code: int32(b[1])}
}
