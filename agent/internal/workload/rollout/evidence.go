package rollout

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/containertext"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/text/logend"
	"github.com/picketd/picket/runtime"
)

// This file has what only a failed host knows: the details of the cause, and the end of the pod's log.

// The end of a log has at most keptLines lines and keptBytes bytes.
const (
	keptLines = 20
	keptBytes = 4 << 10
)

// PathCause is where a door asks a host why a revision has failed on it.
const PathCause route.Pattern = cluster.PeerPath + "cause/{namespace}/{name}/{revision}"

// ServeCause serves PathCause. The response has no text from a container, because the door stores it for all hosts.
func (m *Manager) ServeCause(w http.ResponseWriter, r *http.Request) {
	revision, err := strconv.ParseInt(r.PathValue("revision"), 10, 64)
	if err != nil {
		http.Error(w, "the revision must be a number", http.StatusBadRequest)
		return
	}
	e, err := m.Evidence(r.Context(), types.NamespacedName{Namespace: r.PathValue("namespace"), Name: r.PathValue("name")}, revision)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	e.Cause.Message = containertext.Omit(e.Cause.Message)
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(e.Cause) // the caller reports a failure
}

// Evidence returns what this host knows about the revision with a number; zero if it knows nothing. It is safe for concurrent use.
func (m *Manager) Evidence(ctx context.Context, name types.NamespacedName, revision int64) (state.Evidence, error) {
	var e state.Evidence
	err := m.Do(ctx, func() error {
		d, ok := m.specs.Entries[name]
		if !ok || d.Object == nil {
			return nil
		}
		e = m.evidenceOf(ctx, name, d, revision)
		// The pod of a canary that has lost contact may look healthy, so the pod does not show that cause.
		if isRestoring(d) && e.Revision == numberOf(d, specs.CurrentRevision(d.Revisions)) {
			e.Cause = failure.Cause{Reason: reasons.CutOff, Pod: e.Cause.Pod}
		}
		return nil
	})
	if err != nil {
		return state.Evidence{}, err // the loop may still write e
	}
	return e, nil
}

// evidenceOf prefers a pod that shows a cause to the saved evidence, and the saved evidence to a pod that has not failed, such as the
// successor of an evicted pod.
func (m *Manager) evidenceOf(ctx context.Context, name types.NamespacedName, d *specs.Entry, revision int64) state.Evidence {
	saved, err := m.State.LoadEvidence(name.String())
	if err != nil {
		m.Log.Warn("cannot read the saved cause of a failed update", "daemonset", name, "error", err)
	}
	isSaved := saved.Revision == revision
	for _, h := range m.localPods.Pods.ByOwner.Of(name) {
		if numberOf(d, revisionOf(h.Pod)) != revision {
			continue
		}
		// A pod that picket is stopping adds nothing to the saved evidence.
		if h.Stop != nil && isSaved {
			continue
		}
		p := h.APIPod()
		cause := failure.Cause{Pod: p.Name}
		if h.Stop == nil { // picket's own signal is no cause
			cause = daemonset.CauseOfPod(d.Object, d.OwnStatus, p, m.Now())
		}
		if cause.Reason != "" || !isSaved {
			return state.Evidence{Revision: revision, Cause: cause, Log: m.readLogEnd(ctx, p, cause)}
		}
	}
	if isSaved {
		return saved
	}
	// The revision may have failed before its pod could start, for example because of its image.
	for _, w := range m.localPods.Observed(name, d).Warm {
		if w.Trouble != "" && numberOf(d, w.Revision) == revision {
			return state.Evidence{Revision: revision, Cause: daemonset.CauseOfTrouble(w.Trouble)}
		}
	}
	return state.Evidence{}
}

// keepEvidence saves the evidence of a pod that is about to be deleted, if it was evicted, or if the fleet or this host has given up
// its revision.
func (m *Manager) keepEvidence(ctx context.Context, name types.NamespacedName, d *specs.Entry, uid types.UID) {
	h, ok := m.localPods.Pods.ByUID[uid]
	isDaemonSet := d.Object != nil && d.Job == nil
	if !ok || !isDaemonSet {
		return
	}
	hash := revisionOf(h.Pod)
	isGivenUp := isRestoring(d) || d.Object.Annotations[revisionmeta.AnnotationFailed] == hash
	if h.Evicted == nil && !isGivenUp {
		return
	}
	evidence := m.evidenceOf(ctx, name, d, numberOf(d, hash))
	if err := m.State.SaveEvidence(name.String(), evidence); err != nil {
		m.Log.Warn("cannot save the log of a failed pod", "daemonset", name, "pod", h.Pod.Name, "error", err)
	}
}

// isRestoring reports whether this host is a canary that has given up the current revision because it had lost contact.
func isRestoring(d *specs.Entry) bool { return !d.Memory.Rollout.Cutoff.Restored.IsZero() }

// numberOf returns the number of a revision; -1 if it is not in the history.
func numberOf(d *specs.Entry, hash string) int64 {
	r, err := specs.RevisionNamed(d.Revisions, hash)
	if err != nil {
		return -1
	}
	return r.Revision
}

// readLogEnd returns the end of the log of the container in the cause, or else of the first container; "" if it has none.
func (m *Manager) readLogEnd(ctx context.Context, p *corev1.Pod, cause failure.Cause) string {
	container, statuses := cmp.Or(cause.Container, p.Spec.Containers[0].Name), pods.ContainerStatuses(p)
	i := slices.IndexFunc(statuses, func(s corev1.ContainerStatus) bool { return s.Name == container })
	if i < 0 {
		return ""
	}
	status := &statuses[i]
	id := status.ContainerID
	// If an exit is the cause, the log of the container that has exited shows it, and not the log of its successor.
	exit := cmp.Or(status.State.Terminated, status.LastTerminationState.Terminated)
	if exit != nil && cause.ExitCode != nil {
		id = exit.ContainerID
	}
	attempt, ok := pod.Attempt(p, status, id)
	if !ok {
		return ""
	}
	var text logend.Buffer
	path := pod.LogPath(m.localPods.Pods.Config.PodLogs, p, container, attempt)
	err := runtime.ReadLog(ctx, path, runtime.LogOptions{TailLines: keptLines}, &text)
	if err != nil && !errors.Is(err, runtime.ErrNotFound) {
		m.Log.Warn("cannot read the log of a failed pod", "pod", p.Name, "error", err)
	}
	return text.Last(keptBytes)
}
