package tags

import (
	"maps"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// ConditionImages shows users the digests of a revision's tags. It is not stored.

const ConditionImages = daemonset.ConditionImages

// imageReasons are the reasons of ConditionImages, the most serious last.
var imageReasons = []string{
	reasons.Resolved, reasons.ImportedImage, reasons.NotKnown, reasons.RegistryUnreachable, reasons.LocalImages,
	reasons.RegistryRefused, reasons.FallbackImage,
}

type revisionImages struct {
	digests  map[string]string
	failures map[string]objects.LookupFailure
}

// ImagesOfRevision returns the digests and the failed lookups of one revision.
func ImagesOfRevision(images objects.Images, revision string) revisionImages {
	return revisionImages{images.Of(revision), images.Failures(revision)}
}

// describeTag returns the reason and the message of the condition for one reference.
func (s revisionImages) describeTag(ref string) (reason, message string) {
	digest := s.digests[ref]
	f, failed := s.failures[ref]
	cause := " (" + f.Host + ": " + f.Message + "); the lookup is retried"
	switch {
	case digest == objects.DigestPending:
		return reasons.NotKnown, ref + " is being looked up"
	case !failed && digest == objects.DigestUnknown:
		return reasons.NotKnown, ref + " has no digest yet, so each host follows its pull policy"
	case !failed:
		return reasons.Resolved, ref + " is " + digest
	case f.Imported:
		return reasons.ImportedImage, ref + " is the imported image " + digest + ", because its lookup failed" + cause
	case digest != objects.DigestUnknown:
		return reasons.FallbackImage, ref + " falls back to " + digest + ", which may be outdated, because its lookup failed" + cause
	case f.Fallback:
		return reasons.LocalImages, "hosts may run outdated local copies of " + ref + ", because its lookup failed" + cause
	case f.Unreachable:
		return reasons.RegistryUnreachable, "the registry of " + ref + " is unreachable" + cause
	case isNotFound(f):
		return reasons.RegistryRefused, ref + " was not found in the registry: correct the image name or tag, push the image, or add a login if it is private"
	}
	return reasons.RegistryRefused, "the registry rejected the lookup of " + ref + cause
}

// isNotFound reports whether a failure has containerd's text for status 404.
func isNotFound(f objects.LookupFailure) bool { return strings.HasSuffix(f.Message, ": not found") }

// Condition returns ConditionImages without its time. Its reason is "" if the revision has no tags, or if no lookup has ended.
func (s revisionImages) Condition() appsv1.DaemonSetCondition {
	c := appsv1.DaemonSetCondition{Type: ConditionImages, Status: corev1.ConditionFalse}
	var messages []string
	for _, ref := range slices.Sorted(maps.Keys(s.digests)) {
		reason, message := s.describeTag(ref)
		messages = append(messages, message)
		if slices.Index(imageReasons, reason) > slices.Index(imageReasons, c.Reason) {
			c.Reason = reason
		}
	}
	c.Message = strings.Join(messages, "; ")
	if c.Reason == reasons.Resolved {
		c.Status = corev1.ConditionTrue
	}
	return c
}

// Explain adds the images to the result of `picket why`.
func (s revisionImages) Explain(why *whyinfo.Why, statuses []daemonset.Status) {
	s.addFindings(why, statuses)
	for _, ref := range slices.Sorted(maps.Keys(s.digests)) {
		image := whyinfo.Image{Reference: ref}
		if objects.IsDigest(s.digests[ref]) {
			image.Digest = s.digests[ref]
		}
		if _, failed := s.failures[ref]; failed {
			image.Reason, image.Message = s.describeTag(ref)
		}
		why.Images = append(why.Images, image)
	}
}

// ConditionOf returns the condition about the images of a revision; zero if there is none.
func (m *Manager) ConditionOf(ds *appsv1.DaemonSet, revision string) appsv1.DaemonSetCondition {
	name := types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}
	stored, _ := m.Store.Get(objects.ImagesKey(name))
	c := ImagesOfRevision(m.Digests.Get(name), revision).Condition()
	c.LastTransitionTime = metav1.NewTime(stored.Time.Truncate(time.Second))
	return c
}

// addFindings adds finding.Annotation if a registry does not have an image.
func (s revisionImages) addFindings(why *whyinfo.Why, statuses []daemonset.Status) {
	var found finding.Images
	for _, ref := range slices.Sorted(maps.Keys(s.digests)) {
		if reason, _ := s.describeTag(ref); reason == reasons.RegistryRefused && isNotFound(s.failures[ref]) {
			found.NotFound = append(found.NotFound, ref)
		}
	}
	if len(found.NotFound) == 0 {
		return
	}
	for _, host := range statuses {
		keepsOldPod := host.Code == daemonset.CodeAside || host.Code == daemonset.CodeSurgeFails
		if keepsOldPod && (host.Detail == daemonset.CodeErrImagePull.String() || host.Detail == daemonset.CodeImagePullBackOff.String()) {
			found.PullFails = append(found.PullFails, host.Node)
		}
	}
	metav1.SetMetaDataAnnotation(&why.ObjectMeta, finding.Annotation, finding.Encode(found))
}
