package deploy

import (
	"context"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/project"
)

// Removed is an object of the project that its files no longer have.
type Removed struct {
	manifest.Object
	// NeededBy is a DaemonSet whose pods may still use the object, or "".
	NeededBy string
	// IsOnlyLabeled marks a DaemonSet that has the project's label, but not from a deployment. It must not be deleted.
	IsOnlyLabeled bool
}

// FindRemoved returns the objects of the project that the input lacks, the DaemonSets first. The objects of a service that was only left
// out, for example by its profile, are not removed.
func (d *Deployment) FindRemoved(ctx context.Context) (removed []Removed, err error) {
	others, err := d.otherObjects(ctx)
	if err != nil {
		return nil, err
	}
	isRemoved := func(ref manifest.Ref) bool {
		return slices.ContainsFunc(removed, func(r Removed) bool { return manifest.RefOf(r.Object) == ref && !r.IsOnlyLabeled })
	}
	for _, object := range others {
		if _, ok := object.(*appsv1.DaemonSet); ok {
			if !slices.Contains(d.DaemonSets, object.GetName()) {
				removed = append(removed, Removed{Object: object, IsOnlyLabeled: isOnlyLabeled(object)})
			}
			continue
		}
		users := d.usersOf(object)
		remaining := slices.DeleteFunc(slices.Clone(users), isRemoved)
		switch {
		case slices.ContainsFunc(remaining, func(user manifest.Ref) bool { return !d.inputHas(user) }):
		case len(remaining) > 0:
			removed = append(removed, Removed{Object: object, NeededBy: remaining[0].Name})
		case len(users) > 0:
			removed = append(removed, Removed{Object: object})
		default:
			removed = append(removed, Removed{Object: object, NeededBy: d.updatingDaemonSet()})
		}
	}
	return removed, nil
}

// isOnlyLabeled reports whether an operator may have put an object into its project. Operators cannot label ConfigMaps and Secrets.
func isOnlyLabeled(object manifest.Object) bool {
	_, isDaemonSet := object.(*appsv1.DaemonSet)
	return isDaemonSet && !project.IsApplied(object)
}

// otherObjects returns the project's objects that are not in the input, in the order of kinds.
func (d *Deployment) otherObjects(ctx context.Context) (objects []manifest.Object, err error) {
	if d.project == "" {
		return nil, nil
	}
	for _, kind := range kinds {
		list, err := d.fleet.list(ctx, kind, project.Label+"="+d.project)
		if err != nil {
			return nil, fmt.Errorf("cannot list the objects of the project %s: %v", d.project, err)
		}
		objects = append(objects, slices.DeleteFunc(list, func(object manifest.Object) bool { return d.inputHas(manifest.RefOf(object)) })...)
	}
	return objects, d.listDaemonSets(ctx)
}

// updatingDaemonSet returns a DaemonSet of the input that may have pods of an earlier template, or "".
func (d *Deployment) updatingDaemonSet() string {
	for _, ds := range d.daemonSets {
		s := ds.Status
		isUpdated := s.ObservedGeneration >= ds.Generation && s.UpdatedNumberScheduled >= s.DesiredNumberScheduled
		if d.inputHas(manifest.RefOf(ds)) && !isUpdated {
			return ds.Name
		}
	}
	return ""
}

// Delete deletes an object, unless it was replaced meanwhile.
func (d *Deployment) Delete(ctx context.Context, object manifest.Object) error {
	ref := manifest.RefOf(object)
	err := d.fleet.resource(ref.Kind).Delete(ctx, ref.Name, *metav1.NewPreconditionDeleteOptions(string(object.GetUID())))
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("cannot delete %s: %v", ref, err)
	}
	return nil
}

// Existing returns the objects of the project's services, the DaemonSets first. left are the other objects of the project, and those that
// another DaemonSet uses.
func (d *Deployment) Existing(ctx context.Context) (objects []manifest.Object, left []Removed, err error) {
	all, err := d.otherObjects(ctx)
	labeled := sets.New[manifest.Ref]()
	for _, object := range all {
		if isOnlyLabeled(object) {
			labeled.Insert(manifest.RefOf(object))
		}
	}
	for _, c := range d.Changes {
		if c.Before != nil {
			all = append(all, c.Before)
		}
	}
	rank := func(object manifest.Object) int { return slices.Index(kinds, manifest.RefOf(object).Kind) }
	slices.SortStableFunc(all, func(a, b manifest.Object) int { return rank(a) - rank(b) })
	isForeign := func(ds manifest.Ref) bool { return !slices.Contains(d.DaemonSets, ds.Name) || labeled.Has(ds) }
	for _, object := range all {
		ref, users := manifest.RefOf(object), d.usersOf(object)
		switch i := slices.IndexFunc(users, isForeign); {
		case i >= 0:
			left = append(left, Removed{Object: object, NeededBy: users[i].Name})
		case ref.Kind == manifest.KindDaemonSet && isForeign(ref):
			left = append(left, Removed{Object: object, IsOnlyLabeled: labeled.Has(ref)})
		default:
			objects = append(objects, object)
		}
	}
	return objects, left, err
}
