package daemonset

import "time"

// Memory is a host's persistent state in updates. It is saved before any status relies on it, and before any pod is stopped.
type Memory struct {
	// Updating: the host has stopped its available pod, or started a second one beside it, and is not back to one available pod.
	Updating bool
	// Since is the start of the attempt's progress deadline. It is kept during probationTime. The rule does not read it.
	Since    time.Time
	Revision string  `json:",omitempty"` // of the attempt
	Config   string  `json:",omitempty"` // its View.Config
	For      Version // the latest version in the attempt
	// Paused: that version is paused. HadPod: Since is not before the creation of the attempt's first pod, so later pods do not move it.
	Paused, HadPod bool `json:",omitempty"`
	// Stuck: the attempt missed its limit at StuckAt, and no pod has been available since then.
	Stuck   bool
	StuckAt time.Time `json:",omitzero"`
	Outage  outage    `json:",omitzero"`
	// Restarted is set by the agent when it loads the memory. The next plan clears it.
	Restarted bool `json:"-"`
	// Proven is the revision of the host's pod if that revision has been available here.
	Proven string `json:",omitempty"`
	// Broken: the pod that was replaced was not available, for a reason other than an update.
	Broken bool
	// Stopping: the old pod is slow to stop. The deadline begins again when it has ended.
	Stopping bool `json:",omitempty"`
	// Anew: the host's pod did not recover, so the host gets the new revision although its wave, which is next, is not open yet.
	Anew bool `json:",omitempty"`
	// Last is the revision of the host's last available pod that was not relabeled, if the DaemonSet has waves or a window.
	Last string `json:",omitempty"`
	// Isolation is the time that does not count as soak time.
	Isolation Isolation `json:",omitzero"`
	// Unable is since when this host cannot create the next pod. OthersUnable is since when this host, which does not try, has known of a
	// host that cannot. UnableFor is the revision and View.Config of that pod.
	Unable, OthersUnable time.Time `json:",omitzero"`
	UnableFor            string    `json:",omitempty"`
	// Watch is the state of the new pod after the turn.
	Watch watch `json:",omitzero"`
	// Health is the state of the pod outside the trial of a revision.
	Health podHealth `json:",omitzero"`
	// Cutoff is the state of a canary's contact with the other hosts.
	Cutoff cutoff `json:",omitzero"`
	// Halted is the revision and View.Config of an update that another host has halted before it reached this host.
	Halted string `json:",omitempty"`
	// Away is the view under which the host last abstained, so that it raises its entry before it starts under that view.
	// With a full disk it may be unsaved: see StartupState.
	Away Digest
}

// afterTurn returns the part of the memory that outlasts a turn.
func (m Memory) afterTurn() Memory {
	return Memory{
		Away: m.Away, Last: m.Last, Isolation: m.Isolation, Watch: m.Watch, Halted: m.Halted, Proven: m.Proven, Outage: m.Outage.afterTurn(), Cutoff: m.Cutoff,
		Health: m.Health,
	}
}

func (m *Memory) clearStuck() { m.Stuck, m.StuckAt = false, time.Time{} }
