package job

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

// This file has the simulator's model of one host: its machine, its pods, and the agent that executes decisions.

type simHost struct {
	simData // the statuses are in memory, the rest is on disk
	index   int
	node    *corev1.Node
	door    bool
	skew    time.Duration
	cut     [maxSimHosts]bool // the hosts that it does not reach

	// The machine.
	powered, ready bool
	daemon         bool // its DaemonSet is available
	boots          int
	required       bool
	pods           [maxSimJobs][]Pod
	requested      *simJob // its reboot has been requested in this boot
	rebootedBy     *simJob // from the request until it is Ready again
	recovering     *simJob // from the request until its DaemonSet is available again
	hadDaemon      bool
	// turnDaemon is set if its DaemonSet was available when its turn began.
	turnDaemon [maxSimJobs]bool
	disturbed  bool // a pod has stopped its DaemonSet

	// Lasting faults.
	dead, removed, wasOut bool
	frozen                bool // its containerd does not respond
	full                  bool // its disk accepts no writes
	readOnly              bool // like full, but for good, so that a retry changes nothing
	badImage, badCommand  bool
	slowStart, slowStop   bool // its pods take a step to start, or to stop after their Job was deleted
	badKernel, badDaemon  bool // it does not return from a reboot, or its daemon does not
	disturbs              bool // the pod of a Job that reboots stops its daemon
	unable, hangs         bool // it cannot reboot, or ignores the request

	// The agent.
	running      bool
	dirty        bool
	wakeUp       time.Time
	synced       time.Time
	isolated     time.Time
	failed       [maxSimHosts]bool
	lostSince    [maxSimJobs][maxSimHosts]time.Time // since when its plans have seen a host as failed
	saved, state [maxSimJobs]Record
	checked      [maxSimJobs]bool
}

func (h *simHost) clock(now time.Time) time.Time { return now.Add(h.skew) }

func (h *simHost) relabel(fits bool, wave int) {
	labels := map[string]string{"fits": strconv.FormatBool(fits), "wave": strconv.Itoa(wave)}
	h.node, h.dirty = &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: simNames[h.index], Labels: labels}}, true
}

func (h *simHost) runs(j *simJob) bool { return slices.ContainsFunc(h.pods[j.index], Pod.isActive) }

// stopAgent ends the agent. Its pods keep running.
func (s *simulation) stopAgent(h *simHost) {
	if h.running {
		h.running = false
		s.note(h, "stops its agent")
	}
}

func (s *simulation) startAgent(h *simHost) {
	if h.running || !h.powered {
		return
	}
	h.running, h.state, h.checked, h.wakeUp = true, h.saved, [maxSimJobs]bool{}, time.Time{}
	h.failed, h.lostSince, h.isolated = [maxSimHosts]bool{}, [maxSimJobs][maxSimHosts]time.Time{}, time.Time{}
	for k, j := range s.jobs {
		for i, name := range simNames {
			if _, saved := h.saved[k].Timers.Lost[name]; !saved {
				j.on[h.index].unreachable[i] = time.Time{}
			}
		}
	}
	for _, pods := range h.pods {
		for i := range pods {
			if !pods[i].Started {
				pods[i].Held = h.clock(s.now)
			}
		}
	}
	for name := range h.statuses {
		for j := range h.statuses[name] {
			if j != h.index {
				h.statuses[name][j] = nil
			}
		}
	}
	s.loseTouch(h)
	s.note(h, "starts its agent")
}

// powerOff ends all processes. The pods that had not finished are lost.
func (s *simulation) powerOff(h *simHost) {
	if !h.powered {
		return
	}
	h.powered, h.running, h.ready, h.daemon, h.dead = false, false, false, false, h.dead || h.removed || h.requested != nil && h.badKernel
	h.requested = nil
	for k := range h.pods {
		h.pods[k] = slices.DeleteFunc(h.pods[k], Pod.isActive)
	}
	s.note(h, "goes down")
}

func (s *simulation) boot(h *simHost) {
	if !h.powered && !h.dead {
		h.powered = true
		h.boots++
		s.startAgent(h)
	}
}

// loseDisk replaces the host's state. With keepPods, its containers survive. It raises its entry, by clause 11 of rolling updates.
func (s *simulation) loseDisk(h *simHost, keepPods bool) {
	s.stopAgent(h)
	if !keepPods || h.requested != nil {
		s.powerOff(h)
		h.pods = [maxSimJobs][]Pod{}
	}
	h.jobs, h.saved, h.recovering = [maxSimJobs]simStored{}, [maxSimJobs]Record{}, nil
	for _, j := range s.jobs {
		j.on[h.index].forgot, j.on[h.index].podsOfDisk = true, 0
		for i := range j.on {
			j.on[i].late = false // the finish may be lost with the disk
		}
	}
	s.note(h, "loses its disk")
	s.raise(h)
}

// advance lets the host's machine or one of its pods take the next step. It reports whether there was one.
func (s *simulation) advance(h *simHost) bool {
	switch {
	case h.requested != nil && !h.hangs:
		s.powerOff(h)
	case !h.powered && !h.dead:
		s.boot(h)
	case !h.powered:
		return false
	case !h.running:
		s.startAgent(h)
	case !h.ready:
		h.ready, h.rebootedBy = true, nil
		s.note(h, "is Ready")
	case !h.daemon && !(h.badDaemon && (h.recovering != nil || h.disturbed)):
		h.daemon, h.disturbed = true, false
		s.note(h, "has its daemon")
	default:
		return slices.ContainsFunc(s.jobs, func(j *simJob) bool { return s.advancePod(h, j, h.badCommand) })
	}
	if h.dirty = true; h.requested == nil && h.ready && (h.daemon || !h.hadDaemon) {
		h.recovering = nil
	}
	return true
}

func (s *simulation) advancePod(h *simHost, j *simJob, fails bool) bool {
	pods := h.pods[j.index]
	i := slices.IndexFunc(pods, func(p Pod) bool { return p.Terminating || p.isActive() && p.Reason == "" })
	if i < 0 || !h.powered {
		return false
	}
	switch pod := &pods[i]; {
	case pod.Terminating:
		h.pods[j.index] = slices.Delete(pods, i, i+1)
	case h.badImage:
		pod.Reason = "ErrImagePull: not found"
	case h.slowStart && pod.isHeld():
		return false
	case h.slowStart && !pod.Started:
		s.checkStart(h, j)
		pod.Phase, pod.Started = corev1.PodRunning, true
	case fails:
		pod.Phase, pod.Started, pod.ExitCode = corev1.PodFailed, true, new(int32(3))
	default:
		pod.Phase, pod.Started, pod.ExitCode, j.on[h.index].succeeded = corev1.PodSucceeded, true, new(int32), true
		if h.disturbs && j.reboot != "" {
			h.daemon, h.disturbed = false, true
		}
	}
	h.dirty = true
	s.note(h, "a pod of %s advances", j.object.UID)
	return true
}

// isDue reports whether the host's agent has a reason to plan.
func (s *simulation) isDue(h *simHost) bool {
	return h.running && (h.dirty || !h.wakeUp.IsZero() && !h.clock(s.now).Before(h.wakeUp))
}

// plan plans all Jobs of a host.
func (s *simulation) plan(h *simHost) {
	h.dirty, h.wakeUp = false, time.Time{}
	for k, j := range s.jobs {
		switch {
		case !h.running:
		case h.jobs[k].exists():
			s.execute(h, j, s.decide(h, j))
		case h.jobs[k].deleted && h.slowStop && h.runs(j):
			h.pods[k][0].Terminating = true
		case h.jobs[k].deleted:
			h.dirty = h.dirty || h.state[k].InTurn()
			h.pods[k], h.state[k], h.saved[k] = nil, Record{}, Record{}
		}
	}
}

// decide plans a Job. If the record cannot be saved, it plans again, as package jobs does.
func (s *simulation) decide(h *simHost, j *simJob) Decision {
	v, self, o := s.viewOf(h, j), s.selfOf(h, j), Observed{Record: h.state[j.index], Pods: h.pods[j.index], PodsUnknown: h.frozen}
	for k, other := range s.jobs {
		if other != j && other.name == j.name {
			o.OldPods = append(o.OldPods, h.pods[k]...)
		}
	}
	if h.frozen {
		o.Pods = nil
	}
	d := s.planWithout(h, v, self, o)
	if !d.Save || !h.full && !h.readOnly && s.random.IntN(1000) >= s.crashes {
		s.watchDeadlines(h, j, v, stateOf(d.Status.Job))
		return d
	}
	j.on[h.index].unreachable = [maxSimHosts]time.Time{} // the timers are dropped with the decision
	self.CannotSave, h.dirty = true, h.dirty || !h.readOnly
	return s.planWithout(h, v, self, o).Unsaved(o.Record, h.lastStatus(j))
}

func (h *simHost) lastStatus(j *simJob) (own daemonset.Status) {
	if sent := h.statuses[j.name][h.index]; sent != nil {
		own = sent.status
	}
	return own
}

func (s *simulation) viewOf(h *simHost, j *simJob) View {
	stored := h.jobs[j.index]
	version := stored.version
	v := View{
		Job: version.object, Scope: version.scope, DaemonSet: j.derived, Waves: j.waves, Revision: "rev", Others: s.others, Finish: stored.finish,
		Window: s.window.At(h.clock(s.now)),
		Common: daemonset.Common{
			Level:      fleetlevel.Known,
			Generation: version.generation, Hash: [32]byte{byte(version.hash), byte(version.hash >> 8)}, Roster: s.roster,
			Stage: daemonset.Stage{Waves: uint(len(j.waves)), Number: stored.stage, Inherited: version.generation > 1},
		},
	}
	clear(s.roster)
	clear(s.others)
	for i, other := range s.hosts {
		name, e := simNames[i], h.roster[i]
		if e.Number == 0 {
			continue
		}
		if s.roster[name] = e; other.door && !e.Out {
			v.Doors = append(v.Doors, name)
		}
		if other == h || e.Out {
			continue
		}
		peer := daemonset.PeerStatus{Failed: h.failed[i], Wave: daemonset.WaveOf(j.waves, other.node.Labels)}
		if sent := h.statuses[j.name][i]; sent != nil {
			peer.Status, peer.Told = sent.status, true
		}
		s.others[name] = peer
	}
	for k, other := range s.jobs {
		if other.reboot != "" && h.jobs[k].exists() && h.jobs[k].finish == nil && Compare(other.object, j.object) < 0 {
			v.Older = other.object.Name
		}
	}
	return v
}

func (s *simulation) selfOf(h *simHost, j *simJob) Self {
	self := Self{Node: h.node, Synced: h.synced, Isolated: h.isolated, NewState: j.on[h.index].forgot}
	if j.reboot == "" {
		return self
	}
	m := &self.Machine
	m.BootID, m.Ready, m.Daemons = strconv.Itoa(h.boots), h.ready && !h.frozen, map[string]bool{"default/daemon": h.daemon}
	m.OtherTurn = h.requested != nil && h.requested != j
	for k, other := range s.jobs {
		m.OtherTurn = m.OtherTurn || other != j && other.reboot != "" && h.state[k].InTurn()
	}
	if h.checked[j.index] {
		m.Required = &h.required
	}
	if h.unable {
		m.Unable = "picketd is not a service"
	}
	return self
}

// crashed lets the agent crash, by chance.
func (s *simulation) crashed(h *simHost) bool {
	if s.crashes > 0 && s.random.IntN(1000) < s.crashes {
		if s.stopAgent(h); s.chance(2) {
			s.powerOff(h)
		}
	}
	return !h.running
}

// execute executes a decision step by step.
func (s *simulation) execute(h *simHost, j *simJob, d Decision) {
	k, run := j.index, &j.on[h.index]
	if before := h.state[k].State; before != d.Record.State {
		s.note(h, "%s is %s: %s", j.object.UID, d.Record.State, d.Status.Reason)
		h.dirty = h.dirty || j.reboot != "" // for Machine.OtherTurn
		if before == "" && !d.Record.Adopted {
			run.allowed = h.jobs[k].version.parallelism
			h.turnDaemon[k] = h.daemon
			s.checkOldest(h, j, d.Record)
		}
		s.checkDaemon(h, j, d.Record)
		s.checkInTime(h, h.state[k], d.Record)
		if d.Record.State.isFinal() && run.ended.IsZero() {
			run.ended = s.now
		}
	}
	if w := s.window.At(h.clock(s.now)); w.Closed && h.jobs[k].finish == nil {
		if d.WakeUp.IsZero() || w.Opens.Before(d.WakeUp) {
			d.WakeUp = w.Opens
		}
		if h.state[k].forJob(j.object.UID).State == "" && d.Record.State.isInTurn() && !d.Record.Adopted {
			s.fail("%s begins its turn outside the window", h.node.Name)
		}
	}
	if h.state[k] = d.Record; d.Save {
		h.saved[k] = d.Record
	}
	if d.Save && s.crashed(h) {
		return
	}
	if d.Send {
		s.send(h, j, d.Status)
	}
	if (len(d.Actions) > 0 || d.Reboot) && s.crashed(h) {
		return
	}
	s.act(h, j, d)
	s.coordinate(h, j, d)
	if !d.WakeUp.IsZero() && (h.wakeUp.IsZero() || d.WakeUp.Before(h.wakeUp)) {
		h.wakeUp = d.WakeUp
	}
}

func (s *simulation) send(h *simHost, j *simJob, status daemonset.Status) {
	decoded, err := daemonset.DecodeStatus(status.Encode())
	if err != nil || decoded.Job != status.Job {
		s.fail("the status %+v arrives as %+v: %v", status, decoded, err)
	}
	if last := h.statuses[j.name][h.index]; last == nil || last.status != decoded {
		s.sequence++
		h.statuses[j.name][h.index] = &simStatus{s.sequence, decoded}
	}
}

func (s *simulation) act(h *simHost, j *simJob, d Decision) {
	k, run := j.index, &j.on[h.index]
	for _, action := range d.Actions {
		h.dirty = true
		if action.Kind == daemonset.Delete {
			h.pods[k][slices.IndexFunc(h.pods[k], func(p Pod) bool { return p.UID == action.UID })].Terminating = true
			continue
		}
		s.sequence++
		run.pods, run.podsOfDisk = run.pods+1, run.podsOfDisk+1
		s.note(h, "creates a pod of %s", j.object.UID)
		s.checkPod(h, j)
		uid := fmt.Sprintf("00000000-0000-0000-0000-%012d", s.sequence)
		pod := Pod{Pod: daemonset.Pod{UID: uid, Revision: "rev", Phase: corev1.PodRunning, Created: h.clock(s.now)}, Started: true}
		if h.badImage || h.slowStart {
			pod.Phase, pod.Started = corev1.PodPending, false
		}
		h.pods[k] = append(h.pods[k], pod)
	}
	if d.Release {
		for i := range h.pods[k] {
			h.pods[k][i].Held = time.Time{}
		}
	}
	if d.CheckRequired {
		h.checked[k], h.dirty = true, true
	}
	if d.Reboot {
		run.reboots++
		s.note(h, "requests a reboot for %s", j.object.UID)
		s.checkReboot(h, j)
		h.requested, h.rebootedBy, h.recovering, h.hadDaemon = j, j, j, h.daemon
	}
	if d.Raise {
		s.raise(h)
	}
}

func (s *simulation) coordinate(h *simHost, j *simJob, d Decision) {
	stored := &h.jobs[j.index]
	if d.Stage > stored.stage {
		stored.stage, h.dirty = d.Stage, true
		s.note(h, "writes stage %d of %s", d.Stage, j.object.UID)
	}
	if d.Finish != nil {
		s.note(h, "finishes %s: %s: %s", j.object.UID, d.Finish.Reason, d.Finish.Message)
		s.checkFinish(j, d.Finish)
		s.checkWriter(h, j, d.Finish)
		if stored.finish, h.dirty = d.Finish, true; j.finish == nil {
			j.finish = d.Finish
		}
	}
	if d.Delete {
		s.delete(h, j)
	}
	for i := range s.hosts {
		if since := &h.lostSince[j.index][i]; h.failed[i] && since.IsZero() && !h.synced.IsZero() {
			*since = s.now
		}
	}
}
