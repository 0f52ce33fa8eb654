package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/restored"
)

// annotationRestartedAt is what `kubectl rollout restart` writes into the pod template.
const annotationRestartedAt = "kubectl.kubernetes.io/restartedAt"

// FindPushed returns the result of the route DaemonSetPushed.
type FindPushed func(ctx context.Context, daemonSet types.NamespacedName) (whyinfo.PushedTags, error)

// FollowTags adds a restart to the changes of the DaemonSets with pull_policy: always whose tags were pushed again, and tells the user why.
//
// If a lookup fails, "unchanged" would be a guess, so that is an error. But it keeps no other change from the fleet, such as a new password.
func (d *Deployment) FollowTags(ctx context.Context, find FindPushed, w io.Writer) error {
	var failures []error
	for i, object := range d.Objects {
		ds, ok := object.(*appsv1.DaemonSet)
		if !ok || d.Changes[i].Before == nil || !pullsAlways(ds) {
			continue
		}
		image := ds.Spec.Template.Spec.Containers[0].Image

		pushed, err := find(ctx, types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name})
		switch {
		case apierrors.IsNotFound(err), apierrors.IsForbidden(err): // a host of the last release, or the diff of a viewer
			fmt.Fprintf(w, "Warning: this host does not look up %s for you, so a newer image may exist: %v\n", image, err)
		case err != nil:
			return fmt.Errorf("cannot look up %s: %w", image, err)
		case pushed.Errors[image] != "":
			failures = append(failures, fmt.Errorf("cannot look up %s, so a newer image may exist: %s", image, pushed.Errors[image]))
		case pushed.Digests[image] != "":
			fmt.Fprintf(w, "%s has a new image: %s\n", image, pushed.Digests[image])
			d.restarts[ds.Name] = pushed.RestartedAt
			if d.Changes[i], err = d.compare(ctx, ds); err != nil {
				return err
			}
		}
	}

	if len(failures) > 0 && !d.HasChanges() {
		return fmt.Errorf("%w\nNothing else has changed. Try again when the registry responds, or remove pull_policy: always", errors.Join(failures...))
	}
	for _, failure := range failures {
		fmt.Fprintln(w, "Warning:", failure)
	}
	return nil
}

// pullsAlways reports whether the user has asked for the pull policy Always. It is also the default of the tag latest, for which Docker
// does not pull again.
func pullsAlways(ds *appsv1.DaemonSet) bool {
	containers, _, _ := unstructured.NestedSlice(restored.LastApplied(ds), "spec", "template", "spec", "containers")
	return slices.ContainsFunc(containers, func(container any) bool {
		fields, _ := container.(map[string]any)
		return fields["imagePullPolicy"] == string(corev1.PullAlways)
	})
}
