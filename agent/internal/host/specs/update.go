package specs

import (
	"time"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// Resolving is a door's progress with the tags of the current revision.
type Resolving struct {
	Revision   string
	Since      time.Time     // when the revision was first seen, or the last attempt ended
	Pause      time.Duration // before the next retry
	InProgress bool
	Done       bool // all digests are final, and have worked on a host
}

// FailedStart records that this host's turn could not begin although its next pod was prepared, because a write to the disk failed.
type FailedStart struct {
	Reason string // "" if nothing is wrong
	since  time.Time
	Retry  time.Time
}

// MarkWarm marks the warm pods as not prepared after a failed start, so that the host abstains and the update continues on other hosts.
func (f FailedStart) MarkWarm(warm []daemonset.Warm) {
	if f.Reason == "" {
		return
	}
	for i := range warm {
		w := &warm[i]
		w.Prepared = false
		if w.Trouble == "" {
			w.Trouble, w.TroubleSince = f.Reason, f.since
		}
	}
}

// runtimeProbe detects a containerd that accepts calls but does not respond, while this host waits for its turn in an update. It affects
// only the planner, which treats containerd as stopped: the host does not begin its turn, and abstains after a few seconds. Pod workers are
// not notified, so a slow response restarts nothing.
type runtimeProbe struct {
	Running     bool      // a goroutine sends probes
	SilentSince time.Time // since when containerd has not answered; zero if it does
}

// MarkWarm marks the warm pods as not prepared while containerd does not answer. An error that a worker reports later is replaced, because
// it would make the host wait again before it abstains.
func (p *runtimeProbe) MarkWarm(warm []daemonset.Warm) {
	if p.SilentSince.IsZero() {
		return
	}
	for i := range warm {
		w := &warm[i]
		w.Prepared = false
		if w.Trouble == "" || w.TroubleSince.After(p.SilentSince) {
			w.Trouble, w.TroubleSince = reasons.ContainerdUnavailable+": containerd does not answer", p.SilentSince
		}
	}
}

// stageCheck is what this host knows about the stage of an update in waves, besides its stored number.
type stageCheck struct {
	Untried bool // see daemonset.Decision.Untried

	Plan objects.Plan // of the last view; zero before the first one
}
