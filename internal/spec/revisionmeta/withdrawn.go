package revisionmeta

import (
	"strings"

	appsv1 "k8s.io/api/apps/v1"
)

// WithdrawnSecrets returns the entries of the Secrets that were deleted while a revision used them. The revision lists them as both Absent
// and unknown. Its pods keep what they have, and get a Secret that was created again only if they have nothing.
func WithdrawnSecrets(r *appsv1.ControllerRevision) (entries []string) {
	for entry := range strings.SplitSeq(r.Annotations[AnnotationUnknown], ",") {
		if IsSecret(entry) && ContentsOf(r)[entry] == Absent {
			entries = append(entries, entry)
		}
	}
	return entries
}
