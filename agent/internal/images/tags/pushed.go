package tags

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/runtime"
)

// This file finds out whether a tag of the current revision was pushed again, for a deployment with pull_policy: always.

// pushCheck is the lookup of the tags of the current revision.
type pushCheck struct {
	history imageHistory
	secrets []corev1.LocalObjectReference
	lookups []tagLookup
	// failed is the revision that was rolled back, if there is one, and failedRestart is its annotationRestartedAt.
	failed, failedRestart string
}

// FindPushed looks up the tags that a DaemonSet has with the pull policy Always. It waits for registries, so it must be called outside the
// loop.
func (m *Manager) FindPushed(ctx context.Context, name types.NamespacedName) (whyinfo.PushedTags, error) {
	var check pushCheck
	if err := m.Do(ctx, func() error { check = m.newPushCheck(name); return nil }); err != nil {
		return whyinfo.PushedTags{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, recheckTimeout)
	defer cancel()
	m.runWithLogins(ctx, name.Namespace, check.secrets, check.lookups)
	return check.result(m.Now()), nil
}

func (m *Manager) newPushCheck(name types.NamespacedName) pushCheck {
	d, ok := m.specs.Entries[name]
	if !ok || d.Object == nil || d.Job != nil {
		return pushCheck{}
	}
	check := pushCheck{
		history: NewImageHistory(m, m.Digests.Get(name), d),
		secrets: objects.Accounts{Cache: m.Cache}.PullSecrets(d.Object),
		failed:  d.Object.Annotations[revisionmeta.AnnotationFailed],
	}

	for ref, policy := range currentTags(d).Policies {
		if policy == corev1.PullAlways && objects.IsDigest(check.running(ref)) { // doors still look for the other digests
			check.lookups = append(check.lookups, tagLookup{request: runtime.ImageRequest{Ref: ref, Policy: runtime.PullAlways}})
		}
	}
	if revision, err := specs.RevisionNamed(d.Revisions, check.failed); err == nil {
		if template, err := daemonset.Template(revision); err == nil {
			check.failedRestart = template.Annotations[annotationRestartedAt]
		}
	}
	return check
}

// running returns the digest of a tag in the current revision.
func (c pushCheck) running(ref string) string {
	return c.history.images.Of(specs.CurrentRevision(c.history.revisions))[ref]
}

func (c pushCheck) result(now time.Time) whyinfo.PushedTags {
	pushed := whyinfo.PushedTags{Digests: map[string]string{}, Errors: map[string]string{}}
	hasFailedBefore := c.failedRestart != ""
	for _, q := range c.lookups {
		ref := q.request.Ref
		digest := c.history.images.Next(ref) // an import, which the next revision prefers to the registry's image
		switch {
		case digest != "":
		case q.err == nil:
			digest = q.digest
		case c.history.isImported(ref, c.running(ref)):
			continue
		default:
			pushed.Errors[ref] = q.err.Error()
			continue
		}

		if digest != c.running(ref) {
			pushed.Digests[ref] = digest
			hasFailedBefore = hasFailedBefore && digest == c.history.images.Tried(c.failed, ref)
		}
	}

	switch {
	case len(pushed.Digests) == 0:
	case hasFailedBefore:
		pushed.RestartedAt = c.failedRestart
	default:
		pushed.RestartedAt = now.UTC().Format(time.RFC3339Nano)
	}
	return pushed
}

// runWithLogins runs lookups with the logins in a DaemonSet's pull secrets.
func (m *Manager) runWithLogins(ctx context.Context, namespace string, secrets []corev1.LocalObjectReference, lookups []tagLookup) {
	logins := pod.Credentials(core.ConfigReader{Cache: m.Cache}, namespace, secrets, func(string, string) {})
	for n := range lookups {
		lookups[n].request.Credentials = logins
	}
	runLookups(ctx, m.Runtime, lookups)
}
