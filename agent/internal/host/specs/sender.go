package specs

import (
	"bytes"
	"time"

	"github.com/picketd/picket/internal/plan/daemonset"
)

const (
	// sendDelay is the longest time for which a host holds back a change of its status that is only shown to users.
	sendDelay = time.Second
	// batchFrom is the smallest fleet in which hosts batch such changes. Every host receives and verifies every status, so their cost grows
	// with the square of the fleet's size.
	batchFrom = 8
)

// statusSender decides which changes of this host's status are sent, and when. To the update rule, a status that is held back is a delayed
// message.
type statusSender struct {
	sent         daemonset.Status
	reasonSentAt time.Time // when a new reason was last sent
	heldSince    time.Time // when the oldest change that is held back occurred; zero if there is none
}

// StatusToSend returns the status for other hosts, and schedules a plan for changes that it holds back. With flush, it does not batch.
func (d *Entry) StatusToSend(decision daemonset.Decision, flush bool, now time.Time) daemonset.Status {
	w, s := &d.sender, decision.Status.WithoutBlockers()
	if !flush && len(d.Common.Roster) >= batchFrom {
		if hold, until := w.holdsBack(s, decision.AckUnused, now); hold {
			if !until.IsZero() {
				d.WakeUpBy(until)
			}
			return w.sent
		}
	}
	// In a fleet of any size, the list of awaited hosts changes at most once per sendDelay.
	if next := w.reasonSentAt.Add(sendDelay); s.WaitsForTurn() && s.Code == w.sent.Code && s.Detail != w.sent.Detail && now.Before(next) {
		s.Detail = w.sent.Detail
		d.WakeUpBy(next)
	}
	if s.Code != w.sent.Code || s.Detail != w.sent.Detail {
		w.reasonSentAt = now
	}
	w.sent, w.heldSince = s, time.Time{}
	return s
}

// InvalidatesEndpoint reports whether the last sent status shows a pod as ready at an address at which it is no longer ready.
func (d *Entry) InvalidatesEndpoint(s daemonset.Status) bool {
	sent := d.sender.sent
	return sent.Ready && (!s.Ready || s.PodUID != sent.PodUID || s.PodIPs != sent.PodIPs)
}

// holdsBack reports whether a status is not sent now. until is when it is due; zero if no host needs it.
func (w *statusSender) holdsBack(s daemonset.Status, ackUnused bool, now time.Time) (hold bool, until time.Time) {
	if ackUnused {
		s.View = w.sent.View
	}
	switch {
	case s.IsUrgentAfter(w.sent):
		return false, until
	case bytes.Equal(s.Encode(), w.sent.Encode()):
		w.heldSince = time.Time{}
		return true, until
	case w.heldSince.IsZero() || w.heldSince.After(now):
		w.heldSince = now
	}
	until = w.heldSince.Add(sendDelay)
	return now.Before(until), until
}
