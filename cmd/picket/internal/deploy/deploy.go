// Package deploy writes the objects of package convert to a fleet. Unlike kubectl apply, it merges as a door merges a manifest file, checks
// all objects before it writes the first, and knows the other objects of a project.
package deploy

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/retry"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/filemerge"
	"github.com/picketd/picket/internal/spec/project"
	"github.com/picketd/picket/internal/spec/restored"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// fieldManager is that of kubectl apply, so that both can update an object in turn.
const fieldManager = "kubectl-client-side-apply"

// Input is what a user deploys.
type Input struct {
	// Objects are of one project and one namespace, as package manifest has decoded them.
	Objects []manifest.Object
	// DaemonSets has the names for all services of the project, also for those that Objects lacks. It is nil if they are unknown.
	DaemonSets []string
	// IsDeletion is set if the user deletes the project.
	IsDeletion bool
}

// AreConverted reports whether the objects can be an Input: `picket create daemonset` has printed them for one project and namespace.
func AreConverted(objects []manifest.Object) bool {
	for _, object := range objects {
		name, converted := project.Of(object)
		firstName, _ := project.Of(objects[0])
		isTogether := name == firstName && object.GetNamespace() == objects[0].GetNamespace()
		if !converted || !isTogether || !slices.Contains(kinds, manifest.RefOf(object).Kind) {
			return false
		}
	}
	return len(objects) > 0
}

// Change is the effect of a deployment on one object.
type Change struct {
	// Before is nil for a new object, and After for an object that is deleted.
	Before, After manifest.Object
	Differs       bool
}

// Deployment is an input that has been compared with the fleet.
type Deployment struct {
	Input
	// Changes has an item for each object of the input.
	Changes []Change

	fleet      *fleet
	project    string
	daemonSets []*appsv1.DaemonSet // all of the namespace
	restarts   map[string]string   // the values of annotationRestartedAt by DaemonSet, see FollowTags
}

// Prepare compares the input with the fleet. It fails if the fleet has an object of that name that the project must not replace.
func Prepare(ctx context.Context, connection Connection, in Input) (*Deployment, error) {
	fleet, err := newFleet(connection, in.Objects[0].GetNamespace())
	if err != nil {
		return nil, err
	}
	d := &Deployment{Input: in, fleet: fleet, restarts: map[string]string{}}
	d.project, _ = project.Of(in.Objects[0])
	if err := d.listDaemonSets(ctx); err != nil {
		return nil, err
	}
	var errs []error
	for _, object := range in.Objects {
		change, err := d.compare(ctx, object)
		d.Changes, errs = append(d.Changes, change), append(errs, err)
	}
	return d, errors.Join(errs...)
}

// HasChanges reports whether the deployment changes any object.
func (d *Deployment) HasChanges() bool {
	return slices.ContainsFunc(d.Changes, func(c Change) bool { return c.Differs })
}

func (d *Deployment) listDaemonSets(ctx context.Context) error {
	list, err := d.fleet.list(ctx, manifest.KindDaemonSet, "")
	d.daemonSets = nil
	for _, object := range list {
		d.daemonSets = append(d.daemonSets, object.(*appsv1.DaemonSet))
	}
	return err
}

// compare merges an object of the input into the fleet's object.
func (d *Deployment) compare(ctx context.Context, object manifest.Object) (Change, error) {
	ref := manifest.RefOf(object)
	current, err := d.fleet.get(ctx, ref)
	if err != nil {
		return Change{}, err
	}
	if current != nil {
		switch err := d.checkOwner(object, current); {
		case err == nil:
		case d.IsDeletion && ref.Kind != manifest.KindDaemonSet: // it only has the name that the project would use, and stays
			return Change{}, nil
		default:
			return Change{}, fmt.Errorf("%s: %w", ref, err)
		}
	}
	merged, differs, err := filemerge.Apply(current, object, fieldManager)
	if err != nil || current == nil {
		return Change{After: merged, Differs: true}, err
	}
	if ds, ok := merged.(*appsv1.DaemonSet); ok && d.restarts[ds.Name] != "" {
		metav1.SetMetaDataAnnotation(&ds.Spec.Template.ObjectMeta, annotationRestartedAt, d.restarts[ds.Name])
		differs = true
	}
	keepFailure(merged, current)
	dropRemovedKeys(merged, current, object)
	differs = differs || !keysOf(merged).Equal(keysOf(current))
	return Change{Before: current, After: merged, Differs: differs && !apiequality.Semantic.DeepEqual(merged, current)}, nil
}

// keepFailure leaves the record of a failed update to the door, as kubectl apply does. Its removal would accept or retry that update.
// But another manifest than the failed one ends the failure, even if it has the restored template. A failed ConfigMap needs its own correction.
func keepFailure(merged, current manifest.Object) {
	ds, ok := merged.(*appsv1.DaemonSet)
	if !ok {
		return
	}
	isOtherManifest := !reflect.DeepEqual(restored.LastApplied(ds), restored.LastApplied(current.(*appsv1.DaemonSet)))
	if isOtherManifest && current.GetAnnotations()[revisionmeta.AnnotationSkipped] == "" {
		return
	}
	for _, key := range []string{revisionmeta.AnnotationFailed, revisionmeta.AnnotationSkipped} {
		if value, set := current.GetAnnotations()[key]; set {
			metav1.SetMetaDataAnnotation(&ds.ObjectMeta, key, value)
		}
	}
}

// Try sends the changes as a dry run, and replaces each After by the door's result. It leaves out a DaemonSet whose update has failed:
// the door could not know that the same deployment corrects its ConfigMap.
func (d *Deployment) Try(ctx context.Context) error {
	for i, c := range d.Changes {
		if ds, ok := c.Before.(*appsv1.DaemonSet); !c.Differs || (ok && revisionmeta.HasFailed(ds)) {
			continue
		}
		var err error
		d.Changes[i].After, err = d.fleet.write(ctx, c, metav1.DryRunAll)
		if err != nil {
			return err
		}
	}
	return nil
}

// Write writes the changes in their order, and calls written for each.
func (d *Deployment) Write(ctx context.Context, written func(Change) error) error {
	if err := d.Try(ctx); err != nil {
		return err
	}
	for i, object := range d.Objects {
		var c Change
		err := retry.RetryOnConflict(retry.DefaultBackoff, func() (err error) {
			c, err = d.compare(ctx, object) // the write of a ConfigMap can change a DaemonSet
			if err == nil && c.Differs {
				c.After, err = d.fleet.write(ctx, c)
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("cannot write %s, after %d of %d objects: %v", manifest.RefOf(object), i, len(d.Objects), err)
		}
		if err := written(c); err != nil {
			return err
		}
	}
	return nil
}
