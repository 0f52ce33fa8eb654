package specs

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/text/oneline"
)

// RevisionNamed finds a revision by the hash that its pods carry.
func RevisionNamed(list []*appsv1.ControllerRevision, hash string) (*appsv1.ControllerRevision, error) {
	for _, r := range list {
		if r.Labels[appsv1.ControllerRevisionHashLabelKey] == hash {
			return r, nil
		}
	}
	return nil, fmt.Errorf("revision %q is not in the history", hash)
}

// PublishRevisions publishes a DaemonSet's history. The change causes also name the changed keys of ConfigMaps, and the causes of failures.
func (m *Manager) PublishRevisions(d *Entry) {
	if d.Job != nil {
		return
	}
	const cause = "kubernetes.io/change-cause"
	for i, r := range d.Revisions {
		causes := []string{r.Annotations[cause], r.Annotations[revisionmeta.AnnotationChanges]}
		causes = append(causes, d.describeFailed(r))
		if i == len(d.Revisions)-1 && d.Update.Kind == revisionmeta.Return {
			causes = append(causes, failure.ReturnMessage)
		}
		shown := *r
		shown.Annotations = maps.Clone(r.Annotations)
		if text := strings.Join(slices.DeleteFunc(causes, func(c string) bool { return c == "" }), "; "); text != "" {
			metav1.SetMetaDataAnnotation(&shown.ObjectMeta, cause, oneline.Of(text))
		}
		m.Cache.Set(objects.ResourceRevisions, &shown)
	}
}

// HasRevision reports whether the list has a revision of that name.
func HasRevision(list []*appsv1.ControllerRevision, name string) bool {
	return slices.ContainsFunc(list, func(r *appsv1.ControllerRevision) bool { return r.Name == name })
}

// CurrentRevision returns the hash of the newest revision, which NextHistory keeps last.
func CurrentRevision(list []*appsv1.ControllerRevision) string {
	if len(list) == 0 {
		return ""
	}
	return list[len(list)-1].Labels[appsv1.ControllerRevisionHashLabelKey]
}

// CurrentTitle returns the number and the hash of the current revision, for messages.
func (d *Entry) CurrentTitle() string {
	return revisionmeta.Title(d.Revisions, CurrentRevision(d.Revisions))
}
