package job

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/containertext"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/window"
)

// View is what this host knows about one Job.
type View struct {
	Job   *batchv1.Job
	Scope Scope
	// DaemonSet is the result of AsDaemonSet, Waves that of daemonset.WavesOf for it, and Revision the hash of its only revision.
	DaemonSet *appsv1.DaemonSet
	Waves     []daemonset.Wave
	Revision  string
	// Common is as for a DaemonSet, with the whole roster. Only Generation, Hash, Roster and Stage are read.
	Common daemonset.Common
	// Others are the other hosts, by name. A missing host is unreachable. Statuses of earlier Jobs of the same name are ignored.
	Others map[string]daemonset.PeerStatus
	// Doors are the members of the fleet that are doors, reachable or not, including this host. They are sorted.
	Doors []string
	// Finish is the stored finish of the Job with this uid; nil if there is none.
	Finish *Finish
	// Window is the state of the maintenance window by this host's clock. The caller plans again when it changes.
	Window window.State
	// Older is the namespace and name of an older unfinished Job that reboots (see Compare); "" if there is none.
	Older string
	// Stalled is that of the last Decision. Only Summarize reads it.
	Stalled bool
}

// Self describes this host.
type Self struct {
	Node *corev1.Node // with its present labels and taints
	// Synced is since when the host has been up to date with the fleet; zero if it is not. That requires that it reaches a door, and has
	// compared its objects with another host since its agent started, since it was reaped, and since it last reached no door.
	Synced time.Time
	// Isolated is since when this host is a door that reaches none of the other hosts; zero if that is not so. Synced restarts when it ends.
	Isolated time.Time
	// NewState is set if the host's state file may be newer than the Job: the host may have run it and forgotten that.
	NewState bool
	// ClockOffset is how far this host's clock is ahead of the fleet's, by which the Job and its finish are dated.
	ClockOffset time.Duration
	// ShuttingDown is set while the host shuts down. It then starts nothing.
	ShuttingDown bool
	// CannotSave is set if the previous Decision's record could not be saved. The host starts nothing, and reports why.
	CannotSave bool
	Machine    Machine // only needed if the Job reboots
}

// Machine is what a Job that reboots needs to know about this host.
type Machine struct {
	BootID string
	Ready  bool
	// Daemons has the DaemonSets that may keep a pod on the host, and whether their pods are available. It must be complete if Ready is set.
	Daemons map[string]bool
	// Unable is why the host cannot reboot, cannot tell whether it has to, or was refused a reboot; otherwise "".
	Unable string
	// Obstacle is why a reboot would end a daemon for good; "" if it would not.
	Obstacle string
	// Required is whether the host needs a reboot; nil if that is not known. See Decision.CheckRequired.
	Required *bool
	// OtherTurn is set if the record of another Job that reboots is in its turn, or a reboot was requested for another Job in this boot.
	OtherTurn bool
	// Restarts has the restart count of each of Daemons that has one. Unstable are those that keep crashing, sorted.
	Restarts map[string]int32
	Unstable []string
	System   System
	// Check is the result of the command that the previous Decision has asked for.
	Check CheckResult
}

// System is the state of the host's operating system.
type System struct {
	// Unknown is set until it has been inspected, and after an error.
	Unknown bool
	// Busy is what a shutdown would interrupt, such as a package manager, or the inspection's error; otherwise "".
	Busy    string
	Booting bool
	// Failed are the failed systemd units, and Restarting those that await a restart after a failure. Both are sorted.
	Failed, Restarting []string
	// Recent are those of Failed that may still recover, because they have only just failed. Transient are those that a
	// program has created at run time, such as the health probes of Podman.
	Recent, Transient []string
}

// Check is a command of the user that must succeed before or after the reboot. The zero value is no command.
type Check struct {
	Command string
	After   bool
}

// CheckResult is the last result of a Check.
type CheckResult struct {
	Check
	Passed  bool
	Failure string // "" if it has passed, or has not exited yet
}

// Observed is the state of the Job on this host.
type Observed struct {
	// Record is that of the previous Decision, or the saved one after a restart. A record of another uid is ignored.
	Record Record
	// Pods are the pods of the Job's uid. A pod must be listed from the moment of its creation.
	Pods []Pod
	// OldPods are the pods of other Jobs of the same name, which the caller stops.
	OldPods []Pod
	// PodsUnknown is set while the host has not listed its containers, or does not reach containerd.
	// It then starts and acknowledges nothing.
	PodsUnknown bool
	// CreateError is why the pod of the previous Decision could not be created; "" if there was no error.
	CreateError string
}

// Pod is one attempt on this host.
type Pod struct {
	daemonset.Pod
	// Started is set if a container has started, and Busy while one runs that is no sidecar.
	Started, Busy bool
	// Held is when this agent adopted the pod with containers that had not started; zero otherwise. They wait for Decision.Release.
	Held time.Time
	// ExitCode is that of the first container that failed, or 0 if the pod succeeded; nil if there is none.
	ExitCode *int32
	// Failure is the reason of a failed pod or its container, such as OOMKilled, with details after ": "; or "".
	Failure string
	// Lost is set if the pod failed because a container was lost, so that its exit code is not known.
	Lost bool
}

// PodOf adds the result of an attempt to what the planner of DaemonSets reads of a pod.
func PodOf(base daemonset.Pod, pod *corev1.Pod) Pod {
	pod = containertext.PodWithout(pod) // the failure is stored, and sent to all hosts
	p := Pod{Pod: base, Failure: joinReason(pod.Status.Reason, pod.Status.Message)}
	if pod.Status.Phase == corev1.PodSucceeded {
		p.Started = true
		p.ExitCode = new(int32)
		return p
	}

	// Init containers come last, because a sidecar is stopped after the failure that ends the pod.
	for _, c := range slices.Concat(pod.Status.ContainerStatuses, pod.Status.InitContainerStatuses) {
		end := c.State.Terminated
		isRunning := c.State.Running != nil
		hasStarted := isRunning || end != nil || c.RestartCount > 0
		p.Started = p.Started || hasStarted
		p.Busy = p.Busy || (isRunning && !isSidecar(pod, c.Name))

		isFirstFailure := end != nil && end.ExitCode != 0 && p.ExitCode == nil
		if !isFirstFailure {
			continue
		}
		p.Lost = end.Reason == reasons.Unknown
		if p.Lost {
			break
		}
		p.ExitCode = &end.ExitCode
		if p.Failure == "" && end.Reason != reasons.Error {
			p.Failure = joinReason(end.Reason, end.Message)
		}
	}
	return p
}

func isSidecar(pod *corev1.Pod, name string) bool {
	return slices.ContainsFunc(pod.Spec.InitContainers, func(c corev1.Container) bool {
		return c.Name == name && podspec.IsSidecar(&c)
	})
}

func joinReason(reason, message string) string {
	if reason == "" || message == "" {
		return reason + message
	}
	return reason + ": " + message
}

// isActive reports whether a process of the pod may run, now or later.
func (p Pod) isActive() bool {
	return !p.Ended && p.Phase != corev1.PodSucceeded && p.Phase != corev1.PodFailed
}

func (p Pod) isHeld() bool { return !p.Held.IsZero() }

// awaitsRelease reports whether the pod is held, and nothing but its sidecars runs.
func (p Pod) awaitsRelease() bool { return p.isHeld() && !p.Busy }

// Record is a host's persistent state of one Job. It outlives the pods, and is removed only with the Job.
type Record struct {
	UID   types.UID `json:"uid"`
	State State     `json:"state,omitempty"` // "" until the host's turn begins
	// Since is when State began.
	Since time.Time `json:"since,omitzero"`
	// Cause and Detail are why the last attempt failed, or why the host has its result.
	Cause    Cause  `json:"cause,omitempty"`
	Detail   string `json:"detail,omitempty"`
	Attempts int    `json:"attempts,omitempty"`
	ExitCode *int32 `json:"exitCode,omitempty"`
	// Next is set while the host is between two steps of its turn. It is the earliest time of the next attempt or, if Cause is 0, of the reboot.
	Next time.Time `json:"next,omitzero"`
	// BootID is the boot ID before the reboot. Daemons are the DaemonSets that were available before the turn or before the reboot.
	BootID  string   `json:"bootID,omitempty"`
	Daemons []string `json:"daemons,omitempty"`
	// Units are the systemd units that had failed before the turn. It is nil if an earlier release began the turn.
	Units []string `json:"units,omitzero"`
	// Healthy is since when the host has been back without a fault, and Restarts are the restart counts of its daemons since then.
	Healthy  time.Time        `json:"healthy,omitzero"`
	Restarts map[string]int32 `json:"restarts,omitempty"`
	// Adopted is set if the host found a pod without a record. It then reports that pod's result, and starts nothing.
	Adopted bool `json:"adopted,omitempty"`
	// Away is the view under which the host last abstained. Stale is the highest roster entry with which it must not begin its turn.
	Away      daemonset.Digest              `json:"away,omitzero"`
	Stale     uint64                        `json:"stale,omitempty"`
	Evictions map[string]daemonset.Eviction `json:"evictions,omitempty"`
	Timers    Timers                        `json:"timers,omitzero"`
	// Displaced are the last Jobs of this name that the host had begun when another one replaced them. Of two Jobs that
	// were created concurrently, the loser can return with an edit. The caller then sets Self.NewState.
	Displaced []types.UID `json:"displaced,omitempty"`
}

// maxDisplaced limits Record.Displaced.
const maxDisplaced = 4

// forJob returns the record with which the host continues for the Job with a uid.
func (r Record) forJob(uid types.UID) Record {
	if r.UID == uid {
		return r
	}
	displaced := r.Displaced
	if r.State != notBegun {
		displaced = append(slices.Clip(displaced), r.UID)
	}
	return Record{UID: uid, Displaced: displaced[max(len(displaced)-maxDisplaced, 0):]}
}

// InTurn reports whether the host has begun the Job and has no result yet.
func (r Record) InTurn() bool { return r.State.isInTurn() }

// isInAttempt reports whether the host has begun an attempt, and has not recorded its end.
func (r Record) isInAttempt() bool { return r.State == Running && r.Next.IsZero() }

// isBetweenSteps reports whether the host is in its turn, and waits for the next attempt or for the reboot.
func (r Record) isBetweenSteps() bool { return r.State == Running && !r.Next.IsZero() }

// Decision is the result of Plan. The caller executes it in the order of the fields.
type Decision struct {
	// Record is passed to the next Plan. With Save, it must be synced to disk first. If that fails, the caller drops the whole decision.
	Record Record
	Save   bool
	// Status is this host's status. It is sent only with Send. Next are the hosts whose turn comes first.
	Status daemonset.Status
	Send   bool
	Next   []string
	// Actions create and delete pods. A Create is never repeated, even after an error: see Observed.CreateError.
	Actions []daemonset.Action
	// Evicts: a taint evicts the Job's pods from this host.
	Evicts bool
	// Release: the containers of the held pod may start.
	Release bool
	// CheckRequired: the caller must find out Machine.Required now. It must not use a result from before the first such decision.
	CheckRequired bool
	// Check: the caller must repeat this command until it passes, and report it in Machine.Check. It must drop the
	// result when a Decision has another Check.
	Check Check
	// Reboot: the caller must request the reboot. Only one decision for a Job has it.
	Reboot bool
	// Raise: this host must raise its roster entry.
	Raise bool
	// Blockers are the hosts that this host waits for.
	Blockers []daemonset.Blocker
	// Stage, Finish and Delete are set only on doors: write the next stage, write the finish, delete the expired Job.
	Stage  uint
	Finish *Finish
	Delete bool
	// Stalled is set on a door if no host has been in its turn for a while, although the Job is not paused.
	Stalled bool
	// WakeUp is when to call Plan again even if nothing has changed; zero: never.
	WakeUp time.Time
}
