package pod

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/runtime"
)

// adopter rebuilds a machine from a checkpoint and from containerd's containers, in one call of machine.restore.
type adopter struct {
	*machine
	saved   *checkpoint // nil if status.json is missing or unreadable
	adopted []runtime.ContainerStatus
	now     time.Time
}

// restore sets a new machine to the state in which an earlier agent left the pod. If s is nil, only the containers are used.
func (m *machine) restore(s *checkpoint, adopted []runtime.ContainerStatus, now time.Time) {
	d := adopter{m, s, adopted, now}
	if s != nil {
		d.restoreCheckpoint()
	} else {
		for _, a := range adopted {
			if !a.CreatedAt.IsZero() && a.CreatedAt.Before(m.startTime) {
				m.startTime = a.CreatedAt
			}
		}
	}
	for _, c := range m.containers {
		d.adoptContainer(c)
	}
	d.restoreInit()
	for _, a := range adopted {
		if m.byID(a.ID) == nil && m.removalOf(a.ID) == nil {
			m.removals = append(m.removals, &removal{id: a.ID, container: a.Name, attempt: a.Attempt, alive: a.State.MayRun()})
		}
	}
}

// restoreInit decides which init containers are done. If no task of the pod is left, as after a reboot, the results of the init
// containers may be lost as well. Then they run again, as the kubelet's do in a new sandbox.
func (d adopter) restoreInit() {
	if len(d.pod.Spec.InitContainers) == 0 {
		return
	}
	left := slices.ContainsFunc(d.adopted, func(a runtime.ContainerStatus) bool { return a.State != runtime.ContainerUnknown })
	if d.saved != nil {
		d.initialized = d.saved.Initialized && left
	} else {
		main := func(a runtime.ContainerStatus) bool { c := d.byName(a.Name); return c != nil && c.role == roleMain }
		d.initialized = left && slices.ContainsFunc(d.adopted, main)
	}
	later := false // a later init container has begun, so the earlier ones were done
	for _, c := range slices.Backward(d.containers) {
		ended := c.terminated != nil && c.terminated.ContainerID == statusID(c.id) && c.terminated.ExitCode == 0
		c.complete = left && c.role == roleInit && c.state == exited && ended && !c.restartsAll()
		c.crashLoop = c.crashLoop && !c.complete // an agent that found no task of it has saved a time for a restart
		c.unblocked = left && c.role == roleSidecar && later
		later = later || (c.isInit() && (c.state != waiting || (c.terminated != nil && !c.reset)))
	}
}

func (d adopter) restoreCheckpoint() {
	for name, k := range d.saved.Containers {
		if k.Attempt == hiddenAttempt {
			k.Attempt = k.LongAttempt
			d.saved.Containers[name] = k
		}
	}
	if d.saved.Status.StartTime != nil {
		d.startTime = d.saved.Status.StartTime.Time
	}
	d.conditions, d.finished = d.saved.Status.Conditions, d.saved.Finished
	for i := range d.conditions {
		if at := &d.conditions[i].LastTransitionTime; at.After(d.now) {
			*at = metav1.NewTime(d.now) // the clock was ahead then
		}
	}
	for _, ip := range d.saved.Status.PodIPs {
		d.ips = append(d.ips, ip.IP)
	}
	for _, i := range d.saved.Images {
		if known, ok := d.images[i.Key]; ok {
			known.succeed()
			known.Image = i.Image
		}
	}
	for _, c := range d.containers {
		k, ok := d.saved.Containers[c.spec.Name]
		if !ok {
			continue
		}
		c.attempt, c.id, c.inputs = k.Attempt, cmp.Or(k.ID, podspec.ShortContainerID(d.pod, c.spec.Name, k.Attempt)), k.Inputs
		c.terminated, c.last, c.startedAt = k.Terminated, k.Last, k.StartedAt
		c.backoff.Delay, c.notBefore, c.stability = k.Backoff, k.NotBefore, k.Stability.clampTo(d.now)
		if latest := d.now.Add(restartDelayMax); c.notBefore.After(latest) {
			c.notBefore = latest // the clock was ahead then
		}
		c.crashLoop = c.terminated != nil && k.NotBefore.After(c.terminated.FinishedAt.Time)
		c.health = k.Health
		c.reset, c.retired = k.Reset, k.Retired || d.endedByPodPolicy(c, k)
	}
}

// endedByPodPolicy reports whether an earlier release left a container stopped, because it applied the pod's restartPolicy in place of the
// container's. An upgrade must not start it again.
func (d adopter) endedByPodPolicy(c *container, k containerCheckpoint) bool {
	ignored := c.role == roleMain && c.spec.RestartPolicy != nil && !d.saved.OwnPolicies
	return ignored && k.Started && c.terminated != nil && !policyRestarts(d.pod.Spec.RestartPolicy, c.exitedWithError())
}

// adoptedImage returns the image of a container's reference, "name:tag@digest". Its ID is the reference without the tag.
func adoptedImage(ref string) runtime.Image {
	name, digest, pinned := strings.Cut(ref, "@")
	if !pinned {
		return runtime.Image{Ref: ref}
	}
	if colon := strings.LastIndexByte(name, ':'); colon > strings.LastIndexByte(name, '/') {
		name = name[:colon]
	}
	return runtime.Image{Ref: ref, ID: name + "@" + digest}
}

// latestAttempt returns the container's highest attempt with a number less than below, or nil.
func latestAttempt(adopted []runtime.ContainerStatus, name string, below int) *runtime.ContainerStatus {
	var found *runtime.ContainerStatus
	for i, a := range adopted {
		if a.Name == name && a.Attempt < below && (found == nil || a.Attempt > found.Attempt) {
			found = &adopted[i]
		}
	}
	return found
}

// adoptContainer derives the state of one container from containerd's status and from the checkpoint.
func (d adopter) adoptContainer(c *container) {
	a := latestAttempt(d.adopted, c.spec.Name, math.MaxInt)
	known := containerCheckpoint{Attempt: -1}
	if d.saved != nil {
		if k, ok := d.saved.Containers[c.spec.Name]; ok {
			known = k
		}
	}
	if a == nil || a.Attempt < known.Attempt { // any older attempt has ended, and its number is not reused
		d.adoptMissing(c, known)
		return
	}
	if i := d.images[c.image]; i.state != stepDone {
		// The container was created from this image: the registry need not be asked again.
		i.succeed()
		i.Image = adoptedImage(a.ImageRef)
	}
	c.attempt, c.id = a.Attempt, a.ID
	// In a pod that may run, a created process may have been released already: it is replaced only if it is known to be outdated.
	c.createdAhead = d.stage != StageRun || (a.State == runtime.ContainerCreated && !c.createsLate && known.Attempt == a.Attempt && known.Inputs != "")
	before := latestAttempt(d.adopted, c.spec.Name, a.Attempt)
	if before != nil && before.State == runtime.ContainerExited && (c.terminated == nil || c.terminated.ContainerID != statusID(a.ID)) {
		c.restoreLastTermination(before, d.now)
	}
	ended := c.terminated != nil && c.terminated.ContainerID == statusID(a.ID)
	if d.stage != StageRun && a.State != runtime.ContainerCreated && a.State != runtime.ContainerSilent {
		c.state = waiting // its task is gone, and it was never started
		d.queueRemoval(c, true)
		return
	}
	switch a.State {
	case runtime.ContainerRunning:
		d.adoptRunning(c, a, known)
		if a.LogWriterLost {
			d.logWriterLost(c.id, d.now)
		}
	case runtime.ContainerCreated:
		c.state = created
	case runtime.ContainerExited:
		if ended {
			c.state = exited
			if c.terminated.Message == "" { // the earlier agent may have stopped before it read the message
				d.messages[c.id] = &pendingMessage{container: c.spec, attempt: c.attempt, code: c.terminated.ExitCode, repeated: true}
			}
			return
		}
		d.adoptRunning(c, a, known)
		d.containerExited(c.id, exitOf(*a, d.now))
	case runtime.ContainerUnknown:
		d.adoptWithoutTask(c, a, known, ended)
		c.stability = stability{} // a reboot is not a failure of the container
	case runtime.ContainerSilent:
		d.adoptSilent(c, a, known, ended)
	}
}

// adoptSilent relies on the checkpoint until the container's shim responds.
func (d adopter) adoptSilent(c *container, a *runtime.ContainerStatus, known containerCheckpoint, ended bool) {
	switch {
	case ended:
		c.state = exited
		return
	case d.stage != StageRun || (d.saved != nil && neverRan(a, known)):
		c.state = created
	default:
		d.adoptRunning(c, a, known)
	}
	c.needsInspect = true
}

// neverRan reports whether an attempt had not been started when its pod was last saved.
func neverRan(a *runtime.ContainerStatus, known containerCheckpoint) bool {
	return known.Attempt < a.Attempt || !known.Started
}

// restoreLastTermination reads the termination state of the previous attempt from its container, which still exists.
func (c *container) restoreLastTermination(before *runtime.ContainerStatus, now time.Time) {
	id := statusID(before.ID)
	if (c.terminated != nil && c.terminated.ContainerID == id) || (c.last != nil && c.last.ContainerID == id) {
		return
	}
	e := exitOf(*before, now)
	c.terminated = &corev1.ContainerStateTerminated{
		ExitCode: e.code, Reason: e.terminatedReason(), StartedAt: metav1.NewTime(before.StartedAt), FinishedAt: metav1.NewTime(e.at), ContainerID: id,
	}
}

// adoptRunning adopts a container whose process was started, with the results of its probes. Its postStart hook runs again unless it is
// known to have run. If status.json is not readable, the hook counts as run and the container as started.
func (d adopter) adoptRunning(c *container, a *runtime.ContainerStatus, known containerCheckpoint) {
	started := a.StartedAt
	if started.IsZero() {
		started = c.startedAt
	}
	if started.IsZero() {
		started = a.CreatedAt
	}
	c.markRunning(started)
	c.oom = a.OOMKilled
	switch {
	case d.saved == nil:
		c.postStart, c.started = stepDone, true
	case known.Attempt == c.attempt:
		c.started, c.passing, c.readyAt = c.started || known.Up, known.Passing, known.ReadyAt
		c.unhealthyAt = known.UnhealthyAt
		if known.PostStarted {
			c.postStart = stepDone
		}
	}
}

// adoptWithoutTask adopts a container whose host or shim went down, or whose task the previous agent did not create.
func (d adopter) adoptWithoutTask(c *container, a *runtime.ContainerStatus, known containerCheckpoint, ended bool) {
	if ended {
		c.state, c.notBefore, c.crashLoop = exited, d.now, false
		return
	}
	if d.saved != nil && neverRan(a, known) {
		c.state = waiting
		d.queueRemoval(c, true) // never ran: created again with the same number
		return
	}
	d.adoptRunning(c, a, known)
	d.containerExited(c.id, exit{code: 255, at: d.now, reason: reasons.Unknown})
	c.notBefore, c.crashLoop = d.now, false
}

// adoptMissing handles a container whose saved attempt does not exist in containerd.
func (d adopter) adoptMissing(c *container, known containerCheckpoint) {
	if !known.Started {
		return // attempt known.Attempt never ran
	}
	c.state, c.stability = exited, stability{} // as after a reboot
	if c.terminated != nil {
		return
	}
	c.last = known.Last
	c.terminated = &corev1.ContainerStateTerminated{
		ExitCode: 255, Reason: reasons.Unknown, StartedAt: metav1.NewTime(known.StartedAt), FinishedAt: metav1.NewTime(d.now),
		ContainerID: statusID(c.id),
	}
	d.noteExit(c)
	c.notBefore = d.now
}
