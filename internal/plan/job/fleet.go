package job

import (
	"slices"
	"time"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/instant"
)

// fleet is the state of all hosts of a Job, as one host knows it.
type fleet struct {
	*View
	Options
	id   id
	self string
	// common is the view that the hosts agree on. Its roster has exactly the hosts of the scope; none is out.
	common daemonset.Common
	digest daemonset.Digest
	own    daemonset.Status
	hosts  []host // in the order of the scope; see survey
}

// host is one host's last status for the Job, and what is known about the host.
type host struct {
	name            string
	state           State // Waiting if it has sent no status
	job             daemonset.JobStatus
	view            daemonset.Digest
	since           time.Time
	wave            uint // by its labels
	reported        bool
	updating, aside bool
	failed          bool
	removed         bool // it is out of the roster
	excluded        bool // it was absent at the creation of the Job, and has not raised its entry since
}

func newFleet(v *View, self string) fleet {
	c := daemonset.Common{
		Generation: v.Common.Generation, Hash: v.Common.Hash, Stage: v.Common.Stage,
		Names: v.Scope.Hosts, Roster: make(map[string]daemonset.Entry, len(v.Scope.Hosts)),
	}
	c.Stage.Inherited = false // all versions of a Job have the same revision and waves
	for _, node := range v.Scope.Hosts {
		c.Roster[node] = daemonset.Entry{Number: v.Common.Roster[node].Number}
	}

	if len(v.Scope.Absent) > 0 {
		c.Exclusions = make(map[string]daemonset.Exclusion, len(v.Scope.Absent))
		for node, entry := range v.Scope.Absent {
			c.Exclusions[node] = daemonset.Exclusion{Entry: entry}
		}
	}
	return fleet{View: v, Options: OptionsOf(v.Job), id: idOf(v.Job), self: self, common: c, digest: c.JobDigest()}
}

// survey reads the statuses of all hosts. own is this host's status, and wave its wave.
func (f *fleet) survey(own daemonset.Status, wave uint) {
	f.own = own
	if f.hosts == nil {
		f.hosts = make([]host, len(f.Scope.Hosts))
	}
	for i, node := range f.Scope.Hosts {
		if f.hosts[i].name == "" || node == f.self {
			f.hosts[i] = f.hostOf(node)
		}
		if node == f.self {
			f.hosts[i].wave = wave
		}
	}
}

// statusOf returns a host's last status for this Job.
func (f *fleet) statusOf(node string) daemonset.PeerStatus {
	w, listed := f.Others[node]
	if node == f.self {
		w = daemonset.PeerStatus{Status: f.own, Told: true}
		listed = true
	}

	isForThisJob := w.Told && w.Status.Job.State != 0 && w.Status.Job.ID == f.id
	if !isForThisJob {
		w.Status = daemonset.Status{}
		w.Told = false
	}
	w.Failed = w.Failed || !listed
	return w
}

func (f *fleet) hostOf(node string) host {
	w := f.statusOf(node)
	s := &w.Status
	h := host{
		name: node, state: Waiting, job: s.Job, view: s.View, since: s.Since, wave: w.Wave, reported: w.Told,
		updating: s.Updating, aside: s.Aside, removed: f.Common.Roster[node].Out, excluded: f.common.Excluded(node),
	}
	h.failed = w.Failed || h.removed
	if h.reported {
		h.state = stateOf(s.Job)
	}
	return h
}

func (h *host) cause() Cause { return Cause(h.job.Cause) }

// isImpaired reports whether the host cannot list its containers or cannot save its record.
func (h *host) isImpaired() bool {
	return h.cause() == causeNoRuntime || h.cause() == causeCannotSave
}

// isWorking reports whether the host is in its turn, and can report the end of it.
func (h *host) isWorking() bool { return h.state.isInTurn() && !h.failed && !h.isImpaired() }

// isAway reports whether the Job continues without the host, because the host was absent from the start.
func (h *host) isAway() bool {
	isStillAbsent := h.failed || !h.reported || h.cause() == causeNoRuntime
	return h.excluded && h.state == Waiting && isStillAbsent
}

// isSettled reports whether the Job needs nothing more from the host.
func (h *host) isSettled() bool { return h.state.isFinal() || h.state == NotPlaced || h.isAway() }

// peerOf translates a host for the rule of rolling updates. Until it has a result, the rule sees an old, available pod.
func (f *fleet) peerOf(h *host) daemonset.Peer {
	p := daemonset.Peer{
		Told: h.reported, View: h.view, Placed: h.state != NotPlaced, Aside: h.aside, Available: !h.job.Unavailable,
		Updating: h.updating, Soaking: h.cause() == causeSoaking, Wave: uint(h.job.Wave), Home: h.wave, Failed: h.failed,
	}
	p.Done = h.state.isFinal() && !h.updating
	p.Old = !h.state.isFinal() && p.Placed

	switch {
	case f.Reboots():
		p.Aside = p.Aside && !h.failed // a host that is down counts, even while it waits for its wave
	case p.Done && !p.Soaking:
		p.Aside = true // a host with a result does not count, even if it has failed since
		if f.isAtMostOnce() {
			p.View = f.digest // the host cannot run again, so its result counts for every view
		}
	}
	return p
}

// newTurn returns the arguments of the rule for all hosts of the Job.
func (f *fleet) newTurn() daemonset.Turn {
	peers := make(map[string]daemonset.Peer, len(f.hosts))
	budget := f.Parallelism
	for i := range f.hosts {
		h := &f.hosts[i]
		if !h.excluded {
			peers[h.name] = f.peerOf(h)
			continue
		}

		// Even if an excluded host is reachable, it starts only after it has raised its roster entry.
		peers[h.name] = daemonset.Peer{Failed: true, Home: h.wave}
		isDown := h.isAway() || h.failed
		if f.Reboots() && isDown {
			budget-- // an absent host that is down counts too
		}
	}

	budgetOf := func(int) int { return budget }
	return daemonset.Turn{Self: f.self, View: f.common, Digest: f.digest, Peers: peers, Before: byName, Budget: budgetOf}
}

func byName(a, b string) bool { return a < b }

// nextStage returns the next stage, or 0 if the current one is not complete.
func (f *fleet) nextStage() uint {
	if len(f.Waves) == 0 || f.Suspended {
		return 0
	}
	return f.newTurn().NextStage(f.Waves)
}

// isHeld reports whether the hosts of the open wave have their results, and the next wave awaits a soak or a promotion.
func (f *fleet) isHeld() bool {
	stage := f.common.Stage
	if stage.OpenWave() == 0 || stage.Admits(stage.Waves) {
		return false
	}

	for i := range f.hosts {
		h := &f.hosts[i]
		awaitsLaterWave := h.cause() == causeWave && !stage.Admits(uint(h.job.Wave))
		if !h.isSettled() && !awaitsLaterWave {
			return false
		}
	}
	if f.Waves[stage.OpenWave()-1].Hold {
		return true
	}

	// Without Hold, the wave is soaking, or ends once all hosts have acknowledged the view, or no host has tried it.
	isSoaking := slices.ContainsFunc(f.hosts, func(h host) bool { return h.cause() == causeSoaking && !h.failed })
	return isSoaking || (len(f.unresponsive()) == 0 && f.nextStage() == 0)
}

// unresponsive returns the hosts that use up parallelism: they are unreachable, or have not acknowledged the view.
func (f *fleet) unresponsive() (nodes []string) {
	for i := range f.hosts {
		h := &f.hosts[i]
		p := f.peerOf(h)
		countsAsFailed := p.Failed && p.Placed && !p.Aside
		isUnresponsive := countsAsFailed || p.View != f.digest
		if isUnresponsive && !h.isAway() {
			nodes = append(nodes, h.name)
		}
	}
	return nodes
}

// isPaused reports whether the Job waits on purpose.
func (f *fleet) isPaused() bool {
	mayNotStart := f.Suspended || f.awaitsOlderJob() || f.Window.Closed
	return mayNotStart || f.isHeld()
}

// awaitsOlderJob reports whether this Job and an older, unfinished Job both reboot hosts.
func (f *fleet) awaitsOlderJob() bool { return f.Reboots() && f.Older != "" }

// isOffDuty reports whether the Job needs nothing from a host until the maintenance window opens.
func (f *fleet) isOffDuty(h *host) bool { return f.Window.Closed && !h.state.isInTurn() }

// awaitsWindow reports whether no host is in its turn, and the next turn waits for the maintenance window.
func (f *fleet) awaitsWindow() bool {
	return f.Window.Closed && !slices.ContainsFunc(f.hosts, func(h host) bool { return h.state.isInTurn() })
}

// names returns the hosts that match.
func (f *fleet) names(match func(*host) bool) (nodes []string) {
	for i := range f.hosts {
		if match(&f.hosts[i]) {
			nodes = append(nodes, f.hosts[i].name)
		}
	}
	return nodes
}

// startTime returns when the active deadline began.
func (v *View) startTime() time.Time {
	return instant.Max(v.Job.CreationTimestamp.Time, v.Scope.Resumed)
}
