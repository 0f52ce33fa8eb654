package specs

import (
	"time"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/revision"
)

const (
	// tentativeFor is how long hosts wait for the other objects of an apply, which clients write one after another.
	tentativeFor = 2 * time.Second
	// maxTentative limits that wait while revisions keep arriving.
	maxTentative = 10 * time.Second
)

// tentative is the wait for the current revision.
type tentative struct {
	revision     *revision.Tentative
	since, until time.Time
}

// AwaitRest begins or ends the wait when a version of the DaemonSet has another revision. Call it before SetObject.
func (d *Entry) AwaitRest(b objects.Body, now time.Time) {
	switch t := &d.tentative; {
	case CurrentRevision(b.Revisions) == CurrentRevision(d.Revisions):
	case b.Tentative == nil || d.Object == nil:
		*t = tentative{}
	case d.Tentative(now) == nil:
		*t = tentative{revision: b.Tentative, since: now, until: now.Add(tentativeFor)}
	default:
		t.revision, t.until = b.Tentative, t.since.Add(min(now.Sub(t.since)+tentativeFor, maxTentative))
	}
}

// TentativeUntil returns until when this host does not act on the current revision.
func (d *Entry) TentativeUntil() time.Time { return d.tentative.until }

// Tentative returns the mark of the current revision while this host waits, and nil otherwise.
func (d *Entry) Tentative(now time.Time) *revision.Tentative {
	if now.Before(d.tentative.until) {
		return d.tentative.revision
	}
	return nil
}
