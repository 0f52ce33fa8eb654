package specs

import (
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/internal/configs"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/revision"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/window"
)

// RetryStartAfter is the minimum time that a host abstains after its turn could not begin. Afterwards all hosts must acknowledge it again.
const RetryStartAfter = time.Minute

// confirmDelay is the minimum time between two plans that read all statuses only for ScheduleConfirmation.
const confirmDelay = 10 * time.Second

// Entry is this host's state of one DaemonSet or Job. Object is nil after a deletion. Known is false for bare pods, and if this host has
// pods of a DaemonSet but not the object, for example after it lost its state file. Such pods are left alone.
//
// Each group of fields has one writer. Other packages use the methods.
type Entry struct {
	// Written by this package:
	StatusUnit      string            // the name of its statuses
	Object          *appsv1.DaemonSet // metadata.generation is the stored version's, see objects.Body; package progress sets its status
	Revisions       []*appsv1.ControllerRevision
	History         revision.History // Object and Revisions, parsed
	ShownGeneration int64            // the generation that users see
	ChangedAt       time.Time        // when this host received the current version
	Known           bool
	Failures        objects.Failures   // as stored, see Failure
	Judgment        daemonset.Judgment // about the published DaemonSet
	// Completed is the last revision that this host has seen on all hosts, and StoredCompletion the last that a door has recorded.
	Completed, StoredCompletion objects.Completion
	dirty                       bool      // the next round plans it
	wakeUp                      time.Time // when it is planned at the latest; zero is never
	confirmAt                   time.Time // see ScheduleConfirmation; zero if none is scheduled
	failureShown                bool      // the published DaemonSet has a failure
	sender                      statusSender
	variants                    variants
	tentative                   tentative
	window                      window.Window

	// Written by package rollout:
	Memory         state.Memory
	MemoryUnsaved  bool // Memory has unsaved changes
	Acknowledged   daemonset.AckedViews
	OtherBumps     uint64           // the rises of the roster entry that Acknowledged reflects, see rollout.Manager.mayHaveLostDisk
	OwnStatus      daemonset.Status // this host's status, as last decided
	Failed         FailedStart
	Probe          runtimeProbe
	Stage          stageCheck // package progress calls Record
	Check          WaveCheck
	Inquiry        Inquiry
	LoadedVersion  daemonset.Version // the version when the agent started
	ReturnedSince  time.Time         // since when excluded hosts are back; zero if there are none
	heldSince      time.Time         // since when this host sees that an anomaly holds the wave; zero if none does
	StageDoneSince time.Time         // since when the current stage is complete; zero if it is not
	MostFailSince  time.Time         // since when most pods fail after a rollback; zero if they do not
	CompletionDue  time.Time         // when this door stores Completed; zero if it need not
	NoRollback     string            // the last reported reason against a rollback
	PlanPace       core.Pace         // see PlanSoon

	// Written by package progress:
	ViewStale    bool // Common, Waves, Digest and Config must be recomputed
	Common       daemonset.Common
	Waves        []daemonset.Wave // see daemonset.WavesOf
	Digest       daemonset.Digest
	Config       string  // identifies the contents of the ConfigMaps and Secrets that the template and its overrides refer to
	ClassesStale bool    // all Classes must be recomputed
	Classes      Classes // of the other hosts' statuses
	Peers        PeerCache
	Awaited      map[string]Awaited // by host
	Tally        daemonset.Tally    // belongs to Object.Status
	// Update is that of History, unless the statuses show an update that no door has recorded.
	Update revisionmeta.Update
	// Certificate is set if it expires soon, and its replacement waits or was rolled back.
	Certificate configs.OutdatedCertificate
	StatusStale bool // a host's status has changed since Object.Status was computed

	// Written by package jobs, which also takes the place of package rollout for a Job:
	Job *Job // nil for a DaemonSet, and after a deletion

	// Written by package secrets:
	ContentsMissingSince    time.Time // since when contents of its ConfigMaps and Secrets are missing here; zero if none are
	ContentsMissingReported bool

	// Written by package tags:
	Resolving Resolving
	Tags      Tags
}

// SetObject records a new version of the DaemonSet, which was decoded from a body.
func (d *Entry) SetObject(object *appsv1.DaemonSet, b objects.Body, now time.Time) {
	if d.Object != nil {
		object.Status = d.Object.Status
	}
	if d.Object == nil || d.Object.UID != object.UID { // a new DaemonSet repeats the numbers of revisions and generations
		d.Completed, d.Tally = objects.Completion{}, daemonset.Tally{}
	}
	d.Object, d.Revisions, d.ShownGeneration, d.ChangedAt, d.Known = object, b.Revisions, int64(b.Since), now, true
	d.History = b.History(object)
	d.Update = d.History.Update
	d.window = window.Of(object.Annotations)
	d.dirty, d.ViewStale, d.ClassesStale, d.ContentsMissingReported, d.variants = true, true, true, false, variants{}
}

// SetDeleted records that the DaemonSet was deleted.
func (d *Entry) SetDeleted() {
	d.window, d.History, d.Judgment = window.Window{}, revision.History{}, daemonset.Judgment{}
	d.Object, d.Revisions, d.Job, d.Known, d.dirty, d.ClassesStale = nil, nil, nil, true, true, true
}

// SetOwnStatus records this host's new status.
func (d *Entry) SetOwnStatus(s daemonset.Status) { d.OwnStatus, d.StatusStale = s, true }

// MarkDirty schedules a plan of the DaemonSet for the next round.
func (d *Entry) MarkDirty() { d.dirty = true }

// InvalidateView marks the view as stale, and schedules a plan for the next round.
func (d *Entry) InvalidateView() { d.ViewStale, d.dirty = true, true }

// IsDue reports whether the DaemonSet must be planned now.
func (d *Entry) IsDue(now time.Time) bool {
	return d.dirty || (!d.wakeUp.IsZero() && !now.Before(d.wakeUp))
}

// WakeUp returns the earliest time given to WakeUpBy since BeginPlan; zero if there is none.
func (d *Entry) WakeUp() time.Time { return d.wakeUp }

// BeginPlan clears the schedule.
func (d *Entry) BeginPlan() { d.dirty, d.wakeUp = false, time.Time{} }

// IsSettled reports whether no update concerns this host: see daemonset.Concerns.
func (d *Entry) IsSettled() bool {
	if d.Job != nil {
		return d.Job.Finish != nil
	}
	if stage := d.Common.Stage; d.Object != nil && stage.HasEnded(1) && !stage.IsLast() {
		return false // the waves must end even if all hosts have skipped them
	}
	if d.HasProtectedCanary() {
		return false // its wave must end even if no other host waits for it
	}
	return d.Object != nil && d.OwnStatus.Class(d.Object, CurrentRevision(d.Revisions)) != daemonset.ClassPending && !d.Memory.Rollout.Stuck && len(d.Common.Exclusions) == 0 &&
		(len(d.Waves) == 0 || d.Classes.Count[daemonset.ClassPending] == 0) // any door may have to begin the next wave
}

// IsPending reports whether an update concerns any host, as far as this host knows.
func (d *Entry) IsPending() bool {
	return !d.IsSettled() || d.Classes.Count[daemonset.ClassPending] > 0
}

// followsRoster reports whether a change of the roster needs a plan although no update is pending: to forget a failed host that has left,
// or to acknowledge a host that has joined (daemonset.Turn.AcksJoins).
func (d *Entry) followsRoster() bool {
	return len(d.Acknowledged.KnownBy) > 0 || (d.Object != nil && daemonset.CountsUnreachable(d.Object))
}

// PlanSoon plans the DaemonSet because the status of another host has changed.
func (d *Entry) PlanSoon(now time.Time) {
	if soon := d.PlanPace.NextRun(now); soon.After(now) {
		d.WakeUpBy(soon)
		return
	}
	d.dirty = true
}

// ScheduleConfirmation schedules a plan with the statuses of all hosts, if they may clear Acknowledged.Unconfirmed. Plans do not read
// them otherwise while no update is pending.
func (d *Entry) ScheduleConfirmation(now time.Time) {
	if d.Acknowledged.Unconfirmed && d.confirmAt.IsZero() {
		d.confirmAt = now.Add(confirmDelay)
		d.WakeUpBy(d.confirmAt)
	}
}

// IsConfirmationDue reports whether this is the plan that ScheduleConfirmation has scheduled, and the confirmation is still needed.
func (d *Entry) IsConfirmationDue(now time.Time) bool {
	if d.confirmAt.IsZero() || now.Before(d.confirmAt) {
		return false
	}
	return d.Acknowledged.Unconfirmed
}

// FollowConfirmation keeps the plan that ScheduleConfirmation has scheduled, which BeginPlan clears, or forgets it once its time has come.
func (d *Entry) FollowConfirmation(now time.Time) {
	if now.Before(d.confirmAt) {
		d.WakeUpBy(d.confirmAt)
		return
	}
	d.confirmAt = time.Time{}
}

// RestartConfig returns the current value of daemonset.View.Config.
func (d *Entry) RestartConfig() string {
	if daemonset.RestartsOnConfig(d.Object) {
		return d.Config
	}
	return ""
}

// StartFailed records that the host's turn could not begin, and schedules a plan immediately: the other hosts wait for its status.
func (d *Entry) StartFailed(err error, now time.Time) {
	d.Failed = FailedStart{Reason: reasons.NotStarted + ": " + err.Error(), since: now, Retry: now.Add(RetryStartAfter)}
	d.WakeUpBy(now)
}

// WakeUpBy schedules a plan of the DaemonSet at t at the latest.
func (d *Entry) WakeUpBy(t time.Time) { d.wakeUp = instant.Sooner(d.wakeUp, t) }

// PlanOf identifies the current revision of a DaemonSet, with its waves, their canaries and their check.
func (d *Entry) PlanOf() objects.Plan {
	waves := protect.Get(d.Object.Annotations, protect.Waves) + strings.Join(protect.CopyOf(d.Object.Annotations).Canaries, ",")
	return objects.NewPlan(d.Object.UID, CurrentRevision(d.Revisions), d.RestartConfig(), waves+d.CheckQuery())
}
