package daemonset

import (
	"cmp"
	"slices"
)

// This file decides whether a host may stop its available pod of an older revision. Every host decides alone, from the statuses of
// the others. The code is independent of Kubernetes: the simulator in the tests runs it unchanged. docs/design/rollouts.md has the rule and
// its proof.

// Peer is the state of another host, as the rule reads it.
type Peer struct {
	// Told is set if the host has reported a status of the DaemonSet. The other fields are from its last status.
	Told      bool
	View      Digest
	Version   Version // the version that it acknowledged last, also while it acknowledges no view
	Placed    bool
	Aside     bool // it abstains: it will not start its update under this view
	Available bool
	Updating  bool
	Stuck     bool // its new pod has missed the deadline, or has failed late
	Done      bool // its pod is of the current revision, and available
	Kept      bool // it has relabeled its pod, which the revision does not change
	Old       bool // it runs a pod of another revision than the one that is current here, or waits for its first pod
	Soaking   bool // its new pod has not been available for the soak time of its wave yet
	Wave      uint // the closed wave that it last reported waiting for; 0 if none
	Home      uint // its wave according to its labels; 0 if that is not known
	Reaped    bool // it is out of the roster because it was unreachable for long, and can return by itself
	// FailedLate is set if its pod of the current revision has failed after its turn, and halts the update. A pause does not clear it.
	FailedLate bool
	// SteppedAside is set if it abstains only because a failed peer does not know it.
	SteppedAside bool
	// Failed is set if the host is unreachable or unresponsive.
	Failed bool

	failing bool // its pod of the current revision has failed after its turn, whether or not that halts the update
	absent  bool // it waits for its first pod, so it has none that could be unavailable
}

// hasAcked reports whether the host's last status acknowledges the view.
func (p Peer) hasAcked(view Digest) bool { return p.Told && p.View == view && view != Digest{} }

// isAbstaining reports whether the host will not start its update under the view that it acknowledged.
func (p Peer) isAbstaining() bool { return !p.Placed || p.Aside }

// Blocker is a host that this host waits for, with the reason.
type Blocker struct {
	Node string
	Why  Code
}

// SelfState is this host's own state, as the rule reads it.
type SelfState struct {
	Placed, Aside bool // see Peer
	// Wants is set if the pod is available and of an older revision, and only other hosts can delay its replacement.
	Wants bool
	Old   bool // it runs a pod of an older revision, available or not, or waits for its first pod
	Stuck bool
	// ShowsOld is set if its status shows a pod of an older revision, even one that is terminating or has finished. That is Peer.Old for the
	// other hosts, which then await each new view.
	ShowsOld bool
	// Unsure is set if the agent may have abstained under this version before a restart, without saving that.
	Unsure bool
	// LostDisk is set if the host may have its roster entry because it lost its disk. It is needed only once for each such entry.
	LostDisk bool
}

// StartupState is the version and this host's roster entry when the agent started. The previous agent may have sent a status for them.
type StartupState struct {
	Version Version
	Entry   uint64
}

// AckedViews is what a host needs to decide whether its peers know it. It may be saved late or not at all: a host that forgets it only
// waits longer.
type AckedViews struct {
	Entry   uint64
	Version Version
	Views   []Digest // acknowledged with Entry; the latest is the last
	// Rosters are the roster tags of the host's latest views, with any entry.
	Rosters []uint32 `json:",omitempty"`
	// KnownBy are the failed peers that know this host, sorted. It outlasts their statuses, Views and Rosters.
	KnownBy []string `json:",omitempty"`
	// Unconfirmed: the host may have forgotten views that it acknowledged, and not all peers have acknowledged its entry since then.
	Unconfirmed bool `json:",omitempty"`
}

// maxAckedViews limits AckedViews.Views. A peer that acknowledges an older view counts as not knowing this host.
const maxAckedViews = 64

// ackedViewsLimit returns the limit for a view: an update in waves has two for each wave.
func ackedViewsLimit(s Stage) int { return maxAckedViews + 2*int(s.Waves) }

func (s AckedViews) lastView() Digest {
	if len(s.Views) == 0 {
		return Digest{}
	}
	return s.Views[len(s.Views)-1]
}

// Turn has the arguments of the rule for one host.
type Turn struct {
	Self   string
	View   Common
	Digest Digest // of View
	Peers  map[string]Peer
	// Before reports whether host a takes its turn before host b. It may depend only on names and the view.
	Before func(a, b string) bool
	// Budget returns how many hosts may be down at a time. placed is the number of hosts on which the DaemonSet is placed.
	Budget func(placed int) int
	// Overdue reports whether a host's pod has been unavailable for the progress deadline. It may be nil.
	Overdue func(node string) bool
	// AcksJoins is set if failed hosts are never excluded. Whether such a host knows this host then follows from a status that it sent
	// long before the update.
	AcksJoins bool

	protected bool // see package protect
	// onlyCanaries: a protected update has left no old pod, although its first wave has not ended. Hosts then acknowledge no further
	// view of the version, and doors exclude no host.
	onlyCanaries bool
	fewFail      bool // the first wave has ended, and too few pods are failing to halt the update
}

// Ruling is the result of the rule.
type Ruling struct {
	Memory Memory
	Said   AckedViews
	// Acknowledge is the digest for the host's status. It is marked as lapsed, or zero, if the host acknowledges no view.
	Acknowledge Digest
	// Raise: the host must raise its roster entry before it does anything else, so that all hosts acknowledge it again.
	Raise bool
	// Start: the host may start its update now; Memory.Updating is set.
	Start bool
	// Abstain: the host must report that it abstains, because a failed peer does not know it.
	Abstain bool
	// Blockers, Stranger and Halted are why it may not start: awaited hosts, a host that does not know this host yet, a stuck host.
	Blockers []Blocker
	Stranger string
	Halted   string
	// Pending: some pod is known to be of an older revision. Only then do hosts acknowledge changes of the roster.
	Pending bool
	// Lost are the hosts that may be excluded from this version (see Common.Exclusions). Returned are the hosts that were excluded wrongly:
	// they are reachable, or had acknowledged the version before they failed. This host acknowledges nothing until they have raised their
	// entries or a door has lifted their exclusions.
	Lost, Returned []string
}

// Rule decides what the host may do and which view it acknowledges. The caller must save Memory before it does anything else.
func (t Turn) Rule(own SelfState, m Memory, acked AckedViews) Ruling {
	r := Ruling{Memory: m, Said: t.updateAcks(own, acked), Lost: t.lostHosts(), Returned: t.returnedHosts(), Pending: t.hasOldPods(own)}
	r.Acknowledge = r.Said.lastView().markLapsed()

	// An excluded host raises its entry before it acknowledges anything, even if it waits for others: all hosts may be excluded at once.
	if t.View.Excluded(t.Self) && t.View.Roster[t.Self].Number > 0 {
		r.Raise = true
		return r
	}
	// A host that knows that an exclusion is wrong acknowledges nothing and starts nothing.
	if len(r.Returned) > 0 {
		return r
	}
	r.ackView(t, own)

	// Only a placed host with a pod to replace needs a turn. A host that is stuck or abstains takes none.
	needsTurn := own.Wants && own.Placed && !m.Updating
	if !needsTurn || own.Stuck || own.Aside {
		return r
	}
	mayStart := r.canStart(t)
	switch {
	case r.Abstain:
		r.Memory.Away = r.Acknowledge
	case !mayStart:
		// The host waits. Blockers, Stranger and Halted have the reason.
	case r.Memory.Away == t.Digest, own.Unsure:
		// The peers may rely on a promise that this host does not start under this view, so it needs a new view first.
		r.Raise = true
	default:
		// The host decides and starts in one step, and keeps no permission for later.
		r.Start = true
		r.Memory.Updating = true
	}
	return r
}

// ackView sets the view that the host acknowledges. While no pod is of an older revision, the host repeats the last view of this
// version. So a change of the roster does not make all hosts send a status for all DaemonSets. With AcksJoins, new names do.
func (r *Ruling) ackView(t Turn, own SelfState) {
	r.Acknowledge = t.Digest
	last := r.Said.lastView()
	joined := t.AcksJoins && last.rosterTag() != t.Digest.rosterTag()
	hasAckedVersion := r.Said.Version == t.View.Version() && last != (Digest{})
	if hasAckedVersion && !r.Pending && !joined {
		r.Acknowledge = last
	}
	if !slices.Contains(r.Said.Views, r.Acknowledge) {
		excess := max(0, len(r.Said.Views)-ackedViewsLimit(t.View.Stage)+1)
		r.Said.Views = append(slices.Clip(r.Said.Views[excess:]), r.Acknowledge)
	}
	r.Said.Version = t.View.Version()
	if !own.Placed || own.Aside {
		r.Memory.Away = r.Acknowledge
	}
}

// hasOldPods reports whether any pod is known to be of an older revision.
func (t Turn) hasOldPods(own SelfState) bool {
	if own.Old || own.ShowsOld {
		return true
	}
	for _, p := range t.Peers {
		if p.Old {
			return true
		}
	}
	return false
}

// canStart reports whether the host may stop its available old pod now. It sets the awaited hosts, and Abstain.
func (r *Ruling) canStart(t Turn) bool {
	placed := 1 // this host
	failed := 0
	failedStranger := false
	var outsideWave []Blocker
	for _, node := range t.View.sortedNames() {
		if node == t.Self || !t.View.isCounted(node) {
			continue
		}
		p := t.Peers[node]
		if !t.isKnownBy(node, p, r.Said) {
			r.Stranger = cmp.Or(r.Stranger, node)
			failedStranger = failedStranger || p.Failed
		}
		if t.isHaltedBy(p) && r.Halted == "" {
			r.Halted = node
		}
		placed += int(oneIf(t.addsToBudget(p)))
		why := t.blockingCode(node, p)
		if why == CodeNone {
			continue
		}
		r.Blockers = append(r.Blockers, Blocker{node, why})
		failed += int(oneIf(why == CodeFailed))
		if t.mayUpdateOutsideWave(p) {
			outsideWave = append(outsideWave, Blocker{node, why})
		}
	}
	budget := t.Budget(placed)

	// A failed peer will not learn of this host, so this host steps aside and does not block the hosts after it. If the failed peers use up
	// the budget, no host can start anyway.
	r.Abstain = failedStranger && failed < budget

	// No host starts while a host of a closed wave may be in its turn, whatever the budget is.
	if len(outsideWave) > 0 {
		r.Blockers = outsideWave
		return false
	}
	// Only a majority continues without hosts that have the version.
	skipped := t.skippedByMinority()
	if len(skipped) > 0 {
		r.Blockers = skipped
		return false
	}
	// All peers must count this host and know it.
	if !t.View.isCounted(t.Self) || r.Stranger != "" {
		return false
	}
	// A halt applies even if the budget has room.
	if r.Halted != "" {
		return false
	}
	return len(r.Blockers) < budget
}

// isHaltedBy reports whether a peer halts the update.
func (t Turn) isHaltedBy(p Peer) bool {
	// A stuck peer halts the update only under the view that it has acknowledged.
	if p.Stuck && p.hasAcked(t.Digest) {
		return true
	}
	// A late failure outlasts views and versions, so the peer need not have acknowledged this view.
	if !p.FailedLate {
		return false
	}
	// But an unreachable peer cannot report that a later version has changed its Secrets.
	return !p.Failed || p.Version == t.View.Version()
}

// addsToBudget reports whether a percentage in maxUnavailable or maxSurge refers to a peer.
func (t Turn) addsToBudget(p Peer) bool {
	if !p.Placed {
		return false
	}
	if p.hasAcked(t.Digest) {
		return true
	}
	// A failed peer counts against the budget under all later views of its version, so a change of the roster must not shrink the budget too.
	return p.Failed && p.Version == t.View.Version()
}

// blockingCode returns why a host counts against the budget; CodeNone if it does not. The first case that applies decides.
func (t Turn) blockingCode(node string, p Peer) Code {
	acknowledged := p.hasAcked(t.Digest)
	willNotStart := acknowledged && p.isAbstaining() && !p.Updating
	isDown := p.Placed && !p.Available && !p.absent
	abstains := willNotStart && p.Aside
	switch {
	case willNotStart && !isDown:
		// The peer's own status excuses it, even if it has failed since.
		return CodeNone
	case p.Failed:
		// This is also the code if there is no status of the peer, because a user can delete its Node.
		return CodeFailed
	case !p.Told:
		return CodeUnheard
	case abstains && t.Overdue != nil && t.Overdue(node):
		// Only the peer's wave can repair its pod, and that wave may wait for this host.
		return CodeNone
	case !acknowledged && t.View.isLifted(node):
		return CodeReturned
	case !acknowledged:
		// A status for another view does not show what the peer does under this view.
		return CodeUnacknowledged
	case p.Updating:
		return CodeUpdating
	case p.Placed && !p.Available:
		return CodeUnavailable
	case p.Placed && !p.Done && t.Before(node, t.Self):
		// The peer may start at any moment, and does not count this host.
		return CodeBefore
	}
	return CodeNone
}
