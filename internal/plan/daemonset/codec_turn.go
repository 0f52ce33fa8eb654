package daemonset

import (
	"encoding/binary"
	"math"
	"time"
)

// lastTurnTag precedes Status.LastTurn: a number of turnUnits, in two bytes.
const lastTurnTag = 0xf2

// turnUnit lets a turn of 109 minutes fit. A longer one is sent as that.
const turnUnit = 100 * time.Millisecond

func appendLastTurn(b []byte, turn time.Duration) []byte {
	if turn <= 0 {
		return b
	}
	units := min(max(turn/turnUnit, 1), math.MaxUint16)
	return binary.BigEndian.AppendUint16(append(b, lastTurnTag), uint16(units))
}

func (r *reader) readLastTurn() time.Duration {
	if !r.skipTag(lastTurnTag) {
		return 0
	}
	return time.Duration(binary.BigEndian.Uint16(r.readBytes(2))) * turnUnit
}
