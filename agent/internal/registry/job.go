package registry

import (
	"crypto/sha256"
	"fmt"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/hosts"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/manifest"
)

// checkJob rejects a write of a Job that the fleet cannot accept now. It returns nil for other kinds.
func checkJob(env *core.Env, object manifest.Object) error {
	j, ok := object.(*batchv1.Job)
	if !ok {
		return nil
	}
	if previous, _ := env.Store.Get(objects.Key(manifest.RefOf(j))); objects.IsUserObject(previous) {
		if previous.Version.Generation-previous.Birth+1 < objects.MaxJobVersions {
			return nil
		}
		return apierrors.NewForbidden(objects.ResourceJobs, j.Name,
			fmt.Errorf("the Job has been written %d times, which is the limit: it can only be deleted", objects.MaxJobVersions))
	}
	if !reboots(j) {
		return nil
	}
	for _, other := range core.ListCached[*batchv1.Job](env, objects.ResourceJobs) {
		if reboots(other) && !manifest.IsJobFinished(other) && other.DeletionTimestamp == nil {
			return apierrors.NewForbidden(objects.ResourceJobs, j.Name, fmt.Errorf("only one Job can reboot hosts at a time, and %s has not "+
				"finished: wait for it, or run: picket delete job %s -n %s", manifest.RefOf(other), other.Name, other.Namespace))
		}
	}
	return nil
}

func reboots(j *batchv1.Job) bool { return j.Annotations[annotationReboot] != "" }

// completeJob returns a copy of a Job with the selector for its uid.
func completeJob(env *core.Env, j *batchv1.Job) *batchv1.Job {
	j = j.DeepCopy()
	manifest.AddJobSelector(j, daemonset.UID(manifest.KindJob, j.Namespace, j.Name, env.Store.Birth(objects.Key(manifest.RefOf(j)))))
	return j
}

// hostsToExclude returns objects.Body.Excluded for a new Job. A reachable host whose status has not arrived yet is not excluded.
func hostsToExclude(h *hosts.Manager) map[string]uint64 {
	excluded := map[string]uint64{}
	for name, entry := range h.Roster {
		n, known := h.Nodes[name]
		isNotReady := known && n.Ready().Status == corev1.ConditionFalse
		isAway := name != h.Node.Name && (!h.Members[name].Alive || fleet.PodHosts{Fleet: h.Fleet}.IsOutdated(name))
		if !entry.Out && (isNotReady || isAway) {
			excluded[name] = entry.Number
		}
	}
	return excluded
}

// hashWithExclusions adds the excluded hosts to the hash of a content. So equal Jobs from the two sides of a partition are different
// versions, and one version never has two sets of exclusions.
func hashWithExclusions(content [sha256.Size]byte, excluded map[string]uint64) [sha256.Size]byte {
	if len(excluded) == 0 {
		return content
	}
	return sha256.Sum256(fmt.Append(content[:], excluded)) // fmt sorts the keys
}

const annotationReboot = "picket.io/reboot"
