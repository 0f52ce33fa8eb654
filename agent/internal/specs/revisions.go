package specs

import (
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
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

// PublishRevisions publishes a DaemonSet's history. A ConfigMap or Secret that restarted the pods creates no revision; the current revision
// shows it as a change cause.
func (m *Manager) PublishRevisions(d *Entry) {
	if d.Job != nil {
		return
	}
	for i, r := range d.Revisions {
		if i == len(d.Revisions)-1 && daemonset.RestartsOnConfig(d.Object) {
			r = m.withRestart(r, d.ConfigRefs())
		}
		m.Cache.Set(objects.ResourceRevisions, r)
	}
}

// withRestart returns a copy of a revision. Its change cause names the last change of a ConfigMap or Secret that restarted the pods.
func (m *Manager) withRestart(r *appsv1.ControllerRevision, refs []manifest.Ref) *appsv1.ControllerRevision {
	var last cluster.Object
	for _, ref := range refs {
		o, ok := m.Store.Get(objects.Key(ref))
		if changed := o.Version.Generation > o.Birth; ok && changed && o.Time.After(r.CreationTimestamp.Time) && o.Time.After(last.Time) {
			last = o
		}
	}
	r = r.DeepCopy()
	if last.Key == "" {
		return r
	}
	const cause = "kubernetes.io/change-cause"
	text := fmt.Sprintf("%s changed at %s", last.Key, last.Time.UTC().Format(time.RFC3339))
	if own := r.Annotations[cause]; own != "" {
		text = own + "; " + text
	}
	metav1.SetMetaDataAnnotation(&r.ObjectMeta, cause, text)
	return r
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
