// Package level12 lets this release agree with 1.4.0 until the upgrade from it is finished. Delete it, with its callers' lines and
// daemonset.Status.Level12, when fleetlevel.Lowest is 13.
//
// Up to level 12, revisions include only the Opaque Secrets of protected DaemonSets. A change of any other Secret restarts the pods
// without a write of the DaemonSet, so no door records that update. Hosts mark it with a bit of their statuses instead.
package level12

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// OmitsSecret reports whether the revisions of a DaemonSet must not list a Secret, because a door of 1.4.0 would remove it again. secret
// is zero if it is not stored. isListed: the current revision lists it.
func OmitsSecret(level uint, ds *appsv1.DaemonSet, secret cluster.Object, isListed bool) bool {
	switch {
	case fleetlevel.Level13.EnabledAt(level):
		return false
	case !protect.IsOn(ds.Annotations):
		return true
	case secret.Key == "" || secret.Deleted:
		return false
	case secret.Withheld:
		return !isListed
	}
	object, _, _ := objects.Read(secret) // an unreadable Secret is reported elsewhere
	decoded, ok := object.(*corev1.Secret)
	return !ok || decoded.Type != corev1.SecretTypeOpaque
}

// Encode rewrites the erased contents of revisions as 1.4.0 reads them: without their IDs, and as unknown.
func Encode(level uint, revisions []*appsv1.ControllerRevision) {
	if fleetlevel.Level13.EnabledAt(level) {
		return
	}
	for _, r := range revisions {
		erased := revisionmeta.ErasedOf(r)
		if len(erased) == 0 {
			continue
		}
		unknown := slices.Concat(erased, revisionmeta.UnknownOf(r))
		slices.Sort(unknown)
		contents := revisionmeta.ContentsOf(r)
		for _, entry := range erased {
			contents[entry] = revisionmeta.Absent
		}
		metav1.SetMetaDataAnnotation(&r.ObjectMeta, revisionmeta.AnnotationContents, contents.String())
		metav1.SetMetaDataAnnotation(&r.ObjectMeta, revisionmeta.AnnotationUnknown, strings.Join(unknown, ","))
	}
}

// Update returns a Restart in place of the stored update if a status has the bit, and all pods have the current revision.
func Update(stored revisionmeta.Update, statuses []daemonset.Status) revisionmeta.Update {
	e := evidence{revision: stored.To}
	for i := range statuses {
		e.add(&statuses[i])
	}
	return e.applyTo(stored)
}

// evidence is what statuses show about an update that no door has recorded.
type evidence struct {
	revision                 string
	hasBit, hasOtherRevision bool
}

func (e *evidence) add(s *daemonset.Status) {
	if !s.Placed || s.Silent != "" {
		return
	}
	if s.HasPod && s.Revision != e.revision {
		e.hasOtherRevision = true
	} else if s.Level12 {
		e.hasBit = true
	}
}

func (e *evidence) applyTo(stored revisionmeta.Update) revisionmeta.Update {
	if e.hasBit && !e.hasOtherRevision {
		return revisionmeta.Update{Kind: revisionmeta.Restart, To: stored.To}
	}
	return stored
}

// HasOldSecrets reports whether a host runs a revision, and is outdated only because of its Secrets.
func HasOldSecrets(s *daemonset.Status, revision string) bool {
	return s.Placed && s.Level12 && !s.Updated && s.Revision == revision
}

// AdjustView applies Update to the planner's view. It also lets the waves try a revision that has run on all hosts, if it returns with a
// new Secret.
func AdjustView(store objects.Getter, v *daemonset.View, o daemonset.Observed, node *corev1.Node) {
	if v.Config == "" { // no Secret restarts the pods
		return
	}

	// No update replaces a misscheduled pod, so it shows nothing about the update.
	here := daemonset.Place(v.DaemonSet, node)
	isPlaced := here.ShouldRun || !here.ShouldContinue

	e := evidence{revision: v.Revision, hasBit: isPlaced && needsBit(v, o.Pods, o.Memory)}
	bringsSecret := false
	for _, other := range v.Others {
		e.add(&other.Status)
		bringsSecret = bringsSecret || HasOldSecrets(&other.Status, v.Revision)
	}
	for _, pod := range o.Pods {
		isReplaced := pod.Ended && len(o.Pods) > 1 // it only waits for its cleanup
		if isPlaced && !isReplaced {
			e.hasOtherRevision = e.hasOtherRevision || pod.Revision != v.Revision
			bringsSecret = bringsSecret || pod.Config != v.Config
		}
	}

	v.Update = e.applyTo(v.Update)
	if v.Ran && (bringsSecret || hasUnlistedChange(store, v.DaemonSet, v.History[len(v.History)-1])) {
		v.Ran = false
	}
}

// hasUnlistedChange reports whether an object that a revision does not list has changed since the revision was created.
func hasUnlistedChange(store objects.Getter, ds *appsv1.DaemonSet, r *appsv1.ControllerRevision) bool {
	contents := revisionmeta.ContentsOf(r)
	return slices.ContainsFunc(manifest.ConfigRefs(ds), func(ref manifest.Ref) bool {
		_, isListed := contents[revisionmeta.EntryOf(ref.Kind, ref.Name)]
		o, _ := store.Get(objects.Key(ref))
		return !isListed && o.Version.Generation > o.Birth && o.Time.After(r.CreationTimestamp.Time)
	})
}

// SetBit completes the status of a decision.
func SetBit(d *daemonset.Decision, v *daemonset.View, o daemonset.Observed) {
	d.Status.Level12 = v.Config != "" && d.Status.Placed && needsBit(v, o.Pods, d.Memory)
}

// needsBit reports whether a working pod of the current revision is outdated, or its successor is still watched.
func needsBit(v *daemonset.View, pods []daemonset.Pod, m daemonset.Memory) bool {
	if m.Watch.Restarts && m.Watch.Revision == v.Revision {
		return true
	}
	hasWorked := m.Proven == v.Revision && !m.Watch.Verdict.Halts()
	isOutdated := func(pod daemonset.Pod) bool {
		isOfPredecessor := v.Update.Kind == revisionmeta.Replace && pod.Created.Before(v.DaemonSet.CreationTimestamp.Time)
		return pod.Revision == v.Revision && pod.Config != v.Config && !pod.Ended && !isOfPredecessor
	}
	return hasWorked && slices.ContainsFunc(pods, isOutdated)
}
