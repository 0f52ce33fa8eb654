package registry

import (
	"crypto/sha256"
	"fmt"

	"github.com/google/uuid"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/job"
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
	if !job.OptionsOf(j).Reboots() {
		return nil
	}
	for _, other := range core.ListCached[*batchv1.Job](env, objects.ResourceJobs) {
		if job.OptionsOf(other).Reboots() && !manifest.IsJobFinished(other) && other.DeletionTimestamp == nil {
			return apierrors.NewForbidden(objects.ResourceJobs, j.Name, fmt.Errorf("only one Job can reboot hosts at a time, and %s has not "+
				"finished: wait for it, or run: picket delete job %s -n %s", manifest.RefOf(other), other.Name, other.Namespace))
		}
	}
	return nil
}

// prepareJob returns a copy of a Job as it is stored, and sets its uid and scope in b. previous is the stored version, if any.
func (m *Manager) prepareJob(j *batchv1.Job, previous cluster.Object, b *objects.Body) (*batchv1.Job, error) {
	if objects.IsUserObject(previous) {
		stored, old, err := objects.Read(previous)
		if err != nil {
			return nil, err
		}
		b.UID, b.Scope = stored.GetUID(), old.Scope
		if was, ok := stored.(*batchv1.Job); ok && job.OptionsOf(was).Suspended && !job.OptionsOf(j).Suspended {
			b.Scope.Resumed = m.FleetNow().UTC()
		}
	} else {
		b.UID, b.Scope = types.UID(uuid.NewString()), job.NewScope(j, jobCandidates(m.hosts, m.progress.HalfBroken()))
	}
	j = j.DeepCopy()
	manifest.CopyJobStatus(j, nil)
	manifest.AddJobSelector(j, b.UID)
	return j, nil
}

// jobCandidates returns the members of the fleet, including reaped ones. A reachable host whose status has not arrived yet is not absent.
func jobCandidates(h *hosts.Manager, halfBroken map[string]bool) (members []job.Candidate) {
	for name, entry := range h.Roster {
		if entry.Out && !h.InFleet(name) {
			continue
		}
		n, node := h.Nodes[name], h.NodeObject(name)
		if n == nil || node == nil { // it has just joined, and takes its turn like a host that returns
			members = append(members, job.Candidate{Node: &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}, Entry: entry.Number, Absent: true})
			continue
		}
		isAway := entry.Out || (name != h.Node.Name && (!h.Members[name].Alive || halfBroken[name]))
		members = append(members, job.Candidate{
			Node: nodes.ForPlacement(node), Entry: entry.Number, Absent: isAway || n.Ready().Status == corev1.ConditionFalse,
		})
	}
	return members
}

// hashWithScope adds the scope of a Job to the hash of its content. So one version never has two scopes, even if two doors resume
// the Job concurrently. The hashes of other kinds stay as they are.
func hashWithScope(content [sha256.Size]byte, s job.Scope) [sha256.Size]byte {
	if len(s.Hosts) == 0 {
		return content
	}
	return sha256.Sum256(fmt.Append(content[:], s.Hosts, s.Absent, s.Resumed.Unix())) // fmt sorts the keys of a map
}
