package tags

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/runtime"
)

// imageHistory derives which images the revisions of a DaemonSet run, from their digests and the statuses of all hosts.
type imageHistory struct {
	images     objects.Images
	imports    objects.Images               // only imports on hosts that are in the fleet
	revisions  []*appsv1.ControllerRevision // the current one is the last
	template   *corev1.PodTemplateSpec      // of the current revision; nil if there is none
	generation int64
	statuses   []daemonset.Status
	// onlyRestarts: the update brings no other image.
	onlyRestarts bool
	users        map[string][]int // specs.Tags.Overrides of the current revision; nil without overrides
}

// NewImageHistory reads the history of a DaemonSet. d is nil for a DaemonSet that does not exist yet. A Job has no history.
func NewImageHistory(m *Manager, images objects.Images, d *specs.Entry) imageHistory {
	h := imageHistory{images: images}
	for _, r := range m.Digests.Get(objects.Imports).Revisions {
		if r.Host == m.Node.Name || m.hosts.Members[r.Host].State == cluster.RosterMember {
			h.imports.Revisions = append(h.imports.Revisions, r)
		}
	}
	if d != nil && d.Object != nil && d.Job == nil {
		h.revisions, h.generation, h.statuses = d.Revisions, d.Object.Generation, m.progress.StatusesOf(d)
		h.template = &d.Object.Spec.Template
		h.onlyRestarts = d.Update.Kind == revisionmeta.Restart
		if d.HasOverrides() {
			h.users = currentTags(d).Overrides
		}
	}
	return h
}

// isImported reports whether a user has imported the image to a host of the fleet, so that no registry needs to have it.
func (h imageHistory) isImported(ref, digest string) bool {
	return objects.IsDigest(digest) && h.imports.Latest(runtime.NormalImage(ref)) == digest
}

// hasRunningPod reports whether a pod of a revision has started on any host.
func (h imageHistory) hasRunningPod(revision string) bool {
	return slices.ContainsFunc(h.statuses, func(s daemonset.Status) bool {
		return s.HasPod && s.Revision == revision && s.Phase == corev1.PodRunning
	})
}

// previousImage is the image of a tag before a revision.
type previousImage struct {
	digest string // "" if there is none
	// dropped is true if a newer digest than this one was unusable.
	dropped bool
	// unknown is true if pods run an image of the tag whose digest the fleet does not know. Any other image may be older than that.
	unknown bool
}

// previousImage returns the image of a tag in the newest other revision. It follows the order of the DaemonSet's history, so an image
// that was undone does not count.
func (h imageHistory) previousImage(ref, revision string) (p previousImage) {
	for _, r := range slices.Backward(h.revisions) {
		hash := daemonset.RevisionHash(r)
		digest := h.images.Of(hash)[ref]
		switch {
		case hash == revision:
			continue
		case objects.IsDigest(digest):
			p.digest = digest
			return p
		case digest == objects.DigestPending:
			p.dropped = true
		case h.hasRunningPod(hash) && hasTag(r, ref):
			p.unknown = true
			return p
		}
	}
	p.digest = h.images.Latest(ref)
	if p.digest == "" { // the history may be shorter
		p.digest = h.imports.Latest(runtime.NormalImage(ref))
	}
	return p
}

// unchangedDigest returns the confirmed digest of a tag in the current revision, if a template differs from that revision only in the
// contents of its ConfigMaps; otherwise "". Such a change must not bring another image.
func (h imageHistory) unchangedDigest(template *corev1.PodTemplateSpec, ref string) string {
	current := specs.CurrentRevision(h.revisions)
	digest := h.images.Of(current)[ref]
	if _, failed := h.images.Failures(current)[ref]; failed || h.template == nil || !objects.IsDigest(digest) || h.CannotPull() ||
		!revisionmeta.SameTemplate(h.template, template) {
		return ""
	}
	return digest
}

func hasTag(r *appsv1.ControllerRevision, ref string) bool {
	template, err := daemonset.Template(r)
	return err != nil || InTemplate(template)[ref] != ""
}

// CannotPull reports whether a host cannot pull an image: for its pod, or for the next pod while it keeps the old one.
func (h imageHistory) CannotPull() bool {
	return slices.ContainsFunc(h.statuses, func(s daemonset.Status) bool {
		next := s.Code == daemonset.CodeAside && s.Detail == daemonset.CodeErrImagePull.String() && s.Generation == h.generation
		return next || s.Code == daemonset.CodeErrImagePull || s.Code == daemonset.CodeImagePullBackOff
	})
}

// failsUpdate reports whether the new pod of an update does not start, or crashes. A pod that crashes after its update does not count: its
// image has run.
func (h imageHistory) failsUpdate(s daemonset.Status) bool {
	hasNewPod := s.Placed && s.HasPod && s.Updated
	if !hasNewPod || s.Ready || h.onlyRestarts {
		return false
	}
	crashes := s.Restarts > 0 || s.Code == daemonset.CodeRunContainerError || s.Code == daemonset.CodeStartError
	return s.Stuck || (s.Updating && crashes)
}

// untriedDigests returns the digests of the current revision that have worked on no host, by reference. Imported images are left out.
func (h imageHistory) untriedDigests() map[string]string {
	worked := map[string]bool{} // by revision
	for _, s := range h.statuses {
		worked[s.Revision] = worked[s.Revision] || h.works(s)
	}
	for n, r := range h.revisions {
		if _, ran := daemonset.Earlier(&appsv1.DaemonSet{}, h.revisions[:n+1]); ran {
			worked[daemonset.RevisionHash(r)] = true
		}
	}
	untried, current := map[string]string{}, specs.CurrentRevision(h.revisions)
	awaited := h.awaitedTags(current)
	for ref, digest := range h.images.Of(current) {
		tried := slices.ContainsFunc(h.images.Revisions, func(r objects.RevisionImages) bool {
			return worked[r.Revision] && r.Digests[ref] == digest && (r.Revision != current || !awaited[ref])
		})
		if objects.IsDigest(digest) && !tried && !h.isImported(ref, digest) {
			untried[ref] = digest
		}
	}
	return untried
}

func (h imageHistory) works(s daemonset.Status) bool {
	runs := s.HasPod && s.Phase == corev1.PodRunning
	return s.Placed && runs && !h.failsUpdate(s)
}

// awaitedTags returns the tags that only overrides without a working pod use, as long as the revision does not work on all hosts.
func (h imageHistory) awaitedTags(current string) map[string]bool {
	if h.users == nil {
		return nil
	}
	if _, ran := daemonset.Earlier(&appsv1.DaemonSet{}, h.revisions); ran {
		return nil
	}
	working, complete := map[int]bool{}, true
	for _, s := range h.statuses {
		if s.Revision == current && h.works(s) {
			working[int(s.Override)] = true
		} else if s.Placed {
			complete = false
		}
	}
	awaited := map[string]bool{}
	for ref, users := range h.users {
		awaited[ref] = !complete && !slices.ContainsFunc(users, func(override int) bool { return working[override] })
	}
	return awaited
}

// unusableDigests returns the digests of the current revision that hosts have failed to pull or to start, and that have worked on none.
func (h imageHistory) unusableDigests() (digests []string) {
	if h.CannotPull() || slices.ContainsFunc(h.statuses, h.failsUpdate) {
		for _, digest := range h.untriedDigests() {
			digests = append(digests, digest)
		}
	}
	return digests
}
