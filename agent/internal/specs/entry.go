package specs

import (
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/internal/state"
)

// RetryStartAfter is the minimum time that a host abstains after its turn could not begin. Afterwards all hosts must acknowledge it again.
const RetryStartAfter = time.Minute

// sendReasonInterval limits how often a host sends a status in which only the list of blocking hosts has changed.
const sendReasonInterval = time.Second

// Entry is this host's state of one DaemonSet. Object is nil after a deletion. Known is false for bare pods, and if this host has
// pods of a DaemonSet but not the object, for example after it lost its state file. Such pods are left alone.
type Entry struct {
	StatusUnit              string            // the name of its statuses
	Object                  *appsv1.DaemonSet // metadata.generation is the stored version's, see objects.Body
	Revisions               []*appsv1.ControllerRevision
	ShownGeneration         int64     // the generation that users see
	ChangedAt               time.Time // when this host received the current version
	Known                   bool
	Memory                  state.Memory
	ContentsMissingSince    time.Time // since when contents of its ConfigMaps and Secrets are missing here, see secrets.Manager.AwaitContents; zero if none are
	ContentsMissingReported bool      // that was reported
	MemoryUnsaved           bool      // Memory has unsaved changes
	Failed                  FailedStart
	Probe                   runtimeProbe
	Stage                   stageCheck
	Acknowledged            daemonset.AckedViews
	LoadedVersion           daemonset.Version // the version when the agent started
	ReturnedSince           time.Time         // since when excluded hosts are back, see rollout.Manager.liftExclusions; zero if there are none
	StageDoneSince          time.Time         // since when the current stage is complete, see rollout.Manager.advanceStage; zero if it is not
	// NoRollback is the last message that explained why there is no rollback; it is not repeated.
	NoRollback string
	Dirty      bool // the next round plans it
	WakeUp     time.Time
	PlanPace   core.Pace // see PlanSoon

	Resolving Resolving // of the current revision's images

	ViewStale bool // Common, Waves, Digest and Config must be recomputed
	Common    daemonset.Common
	Waves     []daemonset.Wave // see daemonset.WavesOf
	Digest    daemonset.Digest
	Config    string // identifies the contents of the ConfigMaps and Secrets that the template names

	OwnStatus    daemonset.Status // this host's status, as last decided
	sentStatus   daemonset.Status // the status as last sent, see StatusToSend
	reasonSentAt time.Time        // when a new reason was last sent
	Classes      Classes          // of the other hosts' statuses
	ClassesStale bool             // all Classes must be recomputed
	Peers        PeerCache
	StatusStale  bool // a host's status has changed since Object.Status was computed
}

// IsSettled reports whether no update concerns this host: see daemonset.Concerns.
func (d *Entry) IsSettled() bool {
	return d.Object != nil && d.OwnStatus.Class(d.Object, CurrentRevision(d.Revisions)) != daemonset.ClassPending && !d.Memory.Rollout.Stuck && len(d.Common.Exclusions) == 0 &&
		(len(d.Waves) == 0 || d.Classes.Count[daemonset.ClassPending] == 0) // any door may have to begin the next wave
}

// IsPending reports whether an update concerns any host, as far as this host knows.
func (d *Entry) IsPending() bool {
	return !d.IsSettled() || d.Classes.Count[daemonset.ClassPending] > 0
}

// PlanSoon plans the DaemonSet because the status of another host has changed.
func (d *Entry) PlanSoon(now time.Time) {
	if soon := d.PlanPace.NextRun(now); soon.After(now) {
		d.WakeUpBy(soon)
		return
	}
	d.Dirty = true
}

// RestartConfig returns the current value of daemonset.View.Config.
func (d *Entry) RestartConfig() string {
	if daemonset.RestartsOnConfig(d.Object) {
		return d.Config
	}
	return ""
}

// StatusToSend returns the status for other hosts. It rate-limits changes of the blocking hosts: these change with every status that a
// waiting host receives, and would make up most of the traffic in a large fleet.
func (d *Entry) StatusToSend(s daemonset.Status, now time.Time) daemonset.Status {
	if next := d.reasonSentAt.Add(sendReasonInterval); s.WaitsForTurn() && s.Code == d.sentStatus.Code && s.Detail != d.sentStatus.Detail && now.Before(next) {
		s.Detail = d.sentStatus.Detail
		d.WakeUpBy(next)
	}
	if s.Code != d.sentStatus.Code || s.Detail != d.sentStatus.Detail {
		d.reasonSentAt = now
	}
	d.sentStatus = s
	return s
}

// StartFailed records that the host's turn could not begin, and schedules a plan immediately: the other hosts wait for its status.
func (d *Entry) StartFailed(err error, now time.Time) {
	d.Failed = FailedStart{Reason: "NotStarted: " + err.Error(), since: now, Retry: now.Add(RetryStartAfter)}
	d.WakeUpBy(now)
}

// WakeUpBy schedules a plan of the DaemonSet at t at the latest.
func (d *Entry) WakeUpBy(t time.Time) {
	if d.WakeUp.IsZero() || t.Before(d.WakeUp) {
		d.WakeUp = t
	}
}

// PlanOf identifies the current revision of a DaemonSet, with its waves.
func (d *Entry) PlanOf() objects.Plan {
	return objects.NewPlan(d.Object.UID, CurrentRevision(d.Revisions), d.RestartConfig(), d.Object.Annotations[daemonset.AnnotationWaves])
}
