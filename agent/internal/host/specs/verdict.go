package specs

import (
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/configs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/spec/statusof"
)

// This file publishes a DaemonSet with the verdict about its update.

// PublishDaemonSet judges the update, and puts the DaemonSet with its status into the cache. It shows the generation of the spec, which a
// change of labels does not increment.
func (m *Manager) PublishDaemonSet(d *Entry) {
	images := m.imagesCondition(d.Object, CurrentRevision(d.Revisions))
	d.Judgment = daemonset.Judge(daemonset.Case{
		DaemonSet:    d.Object,
		Tally:        d.Tally,
		Generation:   d.ShownGeneration,
		IsRetry:      d.IsRetry() && !d.Common.Stage.HasEnded(1),
		RunsFallback: images.Reason == reasons.FallbackImage,
	})
	d.noteCompletion()

	resource := objects.Resources[manifest.KindDaemonSet]
	display := daemonset.Display{History: d.Revisions, Failure: d.Failure(), Changed: d.ChangedAt}
	if previous, ok := m.Cache.Get(resource, d.Object.Namespace, d.Object.Name); ok {
		display.Previous = previous.(*appsv1.DaemonSet).Status
	}
	shown := d.Object.DeepCopy()
	shown.Generation = d.ShownGeneration
	shown.Status = d.Judgment.Status(display)

	configs.AddCondition(m.Store, shown, d.History, metav1.NewTime(d.ChangedAt).Rfc3339Copy())
	m.publishFailure(d, shown)
	if !d.Certificate.Expires.IsZero() {
		shown.Status.Conditions = append(shown.Status.Conditions, appsv1.DaemonSetCondition{
			Type: reasons.CertificateInUseExpires, Status: corev1.ConditionTrue, Reason: reasons.CertificateInUseExpires,
			Message: d.Certificate.String(), LastTransitionTime: metav1.NewTime(d.Certificate.ProblemSince()),
		})
	}
	if images.Reason != "" {
		shown.Status.Conditions = append(shown.Status.Conditions, images)
	}
	m.Cache.Set(resource, shown)
}

// noteCompletion remembers that the current revision has run on all hosts, and schedules the plan in which a door stores that. A host
// that was lost after its update may have been broken by it.
func (d *Entry) noteCompletion() {
	v, stage := d.Judgment.Current, d.Common.Stage
	hasOpenWave := stage.OpenWave() > 0 && !stage.IsLast()
	if v.State != verdict.Complete || v.Away == reasons.LostAfterUpdate || hasOpenWave || d.HasCompleted() {
		return
	}
	d.Completed = d.currentCompletion()
	d.MarkDirty()
}

// HasCompleted reports whether the current revision has run on all hosts since it became current, whatever has happened to them since.
func (d *Entry) HasCompleted() bool {
	return len(d.Revisions) > 0 && (d.Completed == d.currentCompletion() || d.StoredCompletion == d.currentCompletion())
}

// UnstoredCompletion returns the Completion that a door has yet to store, if there is one.
func (d *Entry) UnstoredCompletion() (objects.Completion, bool) {
	return d.Completed, d.HasCompleted() && d.StoredCompletion != d.currentCompletion()
}

func (d *Entry) currentCompletion() objects.Completion {
	current := d.History.Current()
	return objects.Completion{Revision: current.Object.Revision, RevisionHash: current.Hash()}
}

// ApplyCompletion reads the stored Completion of a DaemonSet. It ignores that of a deleted DaemonSet with the same name.
func (m *Manager) ApplyCompletion(name types.NamespacedName) (err error) {
	d, ok := m.Entries[name]
	if !ok {
		return nil // it is read with the DaemonSet
	}
	d.StoredCompletion = objects.Completion{}
	o, isStored := m.Store.Get(objects.CompletionKey(name))
	ds, _ := m.Store.Get(objects.WorkloadKey(name))
	if isStored && !objects.ImagesAreOlder(o.Version, ds.Birth) {
		d.StoredCompletion, err = objects.ReadCompletion(o)
	}
	return err
}

// FollowHold times the hold by an anomaly that a new status shows, and returns daemonset.Tally.HoldStays.
func (d *Entry) FollowHold(s appsv1.DaemonSetStatus, now time.Time) (staysHeld bool) {
	wave := int(d.Common.Stage.OpenWave())
	isHeld := statusof.DaemonSet(s, daemonset.ConditionBlocked).Reason == reasons.AnomalyHeld
	if !isHeld || wave == 0 || wave > len(d.Waves) {
		d.heldSince = time.Time{}
		return false
	}
	if d.heldSince.IsZero() {
		d.heldSince = now
	}
	end := d.heldSince.Add(anomaly.SoakOf(d.Waves[wave-1].Soak))
	if now.Before(end) {
		d.WakeUpBy(end)
		return false
	}
	return true
}

// LacksConfig reports whether a reachable host may not have acted on the current Secrets and ConfigMaps. That includes an earlier
// generation, because clients see no new generation if only the metadata of the DaemonSet has changed.
func (d *Entry) LacksConfig(s *daemonset.Status) bool {
	now := d.Common.Version()
	return d.Common.Changes > 0 && s.Silent == "" && s.Placed && s.Generation <= int64(now.Generation) && s.Tag != now.Tag
}
