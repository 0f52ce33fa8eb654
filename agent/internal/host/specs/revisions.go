package specs

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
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
func (m *Manager) PublishRevisions(d *Entry) { m.publishRevisions(d, d.Revisions) }

// PublishCurrentRevision publishes the only revision whose change cause depends on the present ConfigMaps and Secrets.
func (m *Manager) PublishCurrentRevision(d *Entry) {
	m.publishRevisions(d, d.Revisions[max(0, len(d.Revisions)-1):])
}

func (m *Manager) publishRevisions(d *Entry, newest []*appsv1.ControllerRevision) {
	if d.Job != nil {
		return
	}
	const cause = "kubernetes.io/change-cause"
	for i, r := range newest {
		causes := []string{r.Annotations[cause], r.Annotations[revisionmeta.AnnotationChanges]}
		if i == len(newest)-1 && daemonset.RestartsOnConfig(d.Object) {
			causes = append(causes, m.LastRestart(d))
		}
		causes = append(causes, d.describeFailed(r))
		if i == len(newest)-1 && d.isReturn() {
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

// LastRestart describes the LastRewrite; "" if there is none.
func (m *Manager) LastRestart(d *Entry) string {
	last, found := m.LastRewrite(d)
	if !found {
		return ""
	}
	return fmt.Sprintf("%s changed at %s", last.Key, last.Time.UTC().Format(time.RFC3339))
}

// LastRewrite returns the Secret or ConfigMap without a snapshot that has changed last, since the current revision was created.
func (m *Manager) LastRewrite(d *Entry) (last cluster.Object, found bool) {
	if len(d.Revisions) == 0 {
		return last, false
	}
	r, refs := d.Revisions[len(d.Revisions)-1], d.ConfigRefs()
	contents := revisionmeta.ContentsOf(r)
	for _, ref := range refs {
		if _, listed := contents[revisionmeta.EntryOf(ref.Kind, ref.Name)]; listed {
			continue
		}
		o, ok := m.Store.Get(objects.Key(ref))
		if changed := o.Version.Generation > o.Birth; ok && changed && o.Time.After(r.CreationTimestamp.Time) && o.Time.After(last.Time) {
			last = o
		}
	}
	return last, last.Key != ""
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
