package tags

import (
	"errors"
	"fmt"
	"reflect"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/runtime"
)

// The tags of a Job are pinned like those of a revision, under the Job's uid. A Job cannot be restarted with another image, so the first
// digest of a tag is final, even if it is an import or a door's local copy that the registry has not confirmed.

// currentRevision returns the name under which objects.Images has the digests of an entry's template.
func currentRevision(d *specs.Entry) string {
	if d.Job != nil {
		return string(d.Job.Object.UID)
	}
	return specs.CurrentRevision(d.Revisions)
}

// revisionOf is currentRevision for the template of a pod.
func revisionOf(p *corev1.Pod) string {
	if pod.IsOfJob(p) {
		return string(metav1.GetControllerOfNoCopy(p).UID)
	}
	return p.Labels[appsv1.ControllerRevisionHashLabelKey]
}

// importedDigest returns the digest of an imported image, unless the pull policy asks for the registry's image.
func importedDigest(imports objects.Images, ref string, policy corev1.PullPolicy) string {
	if policy != corev1.PullIfNotPresent {
		return ""
	}
	return imports.Latest(runtime.NormalImage(ref))
}

// storeJobResults is storeResults for a Job.
func (r tagResolver) storeJobResults(lookups []tagLookup) {
	m, before := r.manager, r.manager.Digests.Get(r.name)
	images := before
	for _, t := range r.tagStates() {
		n := slices.IndexFunc(lookups, func(q tagLookup) bool { return q.request.Ref == t.ref })
		if n < 0 || t.isFinal() || errors.Is(lookups[n].err, runtime.ErrUnavailable) {
			continue
		}
		q, effect := &lookups[n], "each host follows its pull policy, and hosts may run different images"
		source := "this door's copy"
		if imported := r.readHistory().imports.Latest(runtime.NormalImage(t.ref)); q.err != nil && imported != "" {
			q.digest, source = imported, "the imported image"
		}
		if q.digest != "" {
			images, effect = images.With(t.revision, map[string]string{t.ref: q.digest}), "all hosts run "+source+", "+q.digest
		} else {
			images = r.withFailure(images, imageHistory{}, t, q)
		}
		if q.err != nil && (!t.failed || q.digest != "") {
			m.Events.Record(r.d.Reference(), corev1.EventTypeWarning, reasons.ImagesNotResolved, fmt.Sprintf("cannot look up %s, so %s: %v", t.ref, effect, q.err))
		}
	}
	if !reflect.DeepEqual(images, before) {
		m.WriteImages(r.name, uint64(r.d.Object.Generation), images, "picketd")
	}
}
