package daemonset

import (
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
)

// trialTag precedes Status.Trial: flags 1, disruptions 1, reason 1, exit code 1, since 0-4, fails at 0-4.
const trialTag = 0xf5

const (
	trialProven = 1 << iota
	trialWasDown
	trialWasUnstable
	trialHasSince
	trialHasFailsAt
)

// healthTag precedes the byte of Status.Trial.Health.
const healthTag = 0xf4

func appendHealth(b []byte, h trial.Health) []byte {
	if h == 0 {
		return b
	}
	return append(b, healthTag, byte(h))
}

func (r *reader) readHealth() trial.Health {
	if !r.skipTag(healthTag) {
		return 0
	}
	return trial.Health(r.readBytes(1)[0])
}

func appendTrial(b []byte, t trial.Report) []byte {
	t.Health = 0 // see appendHealth
	if t == (trial.Report{}) {
		return b
	}
	flags := bitIf(t.Proven, trialProven) | bitIf(t.WasDown, trialWasDown) | bitIf(t.WasUnstable, trialWasUnstable) |
		bitIf(t.Since.Unix() > 0, trialHasSince) | bitIf(t.FailsAt.Unix() > 0, trialHasFailsAt)
	b = append(b, trialTag, byte(flags), t.Disruptions, byte(t.Cause.Reason), t.Cause.ExitCode)
	for _, at := range []time.Time{t.Since, t.FailsAt} {
		if at.Unix() > 0 {
			b = appendTime(b, at)
		}
	}
	return b
}

func (r *reader) readTrial() (t trial.Report) {
	if !r.skipTag(trialTag) {
		return t
	}
	b := r.readBytes(4)
	flags := b[0]
	t.Proven = flags&trialProven != 0
	t.WasDown = flags&trialWasDown != 0
	t.WasUnstable = flags&trialWasUnstable != 0
	t.Disruptions = b[1]
	t.Cause = trial.Cause{Reason: trial.Reason(b[2]), ExitCode: b[3]}
	if flags&trialHasSince != 0 {
		t.Since = r.readTime()
	}
	if flags&trialHasFailsAt != 0 {
		t.FailsAt = r.readTime()
	}
	return t
}
