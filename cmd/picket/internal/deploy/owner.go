package deploy

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/project"
)

// checkOwner returns an error unless the project may replace an object. Earlier releases did not record the project, so an object without
// a project is the project's own if it looks like that.
func (d *Deployment) checkOwner(wanted, current manifest.Object) error {
	if err := project.CheckTakeover(wanted, current); err != nil {
		return err
	}
	users := d.usersOf(current)
	isOwn, isForeign := slices.ContainsFunc(users, d.inputHas), len(users) > 0
	if d.project == "" && isForeign && !isOwn { // all lines of docker run have the same label
		return fmt.Errorf("the DaemonSet %s uses this object. Choose another name", users[0].Name)
	}
	owner, converted := project.Of(current)
	isOtherRelease := owner != "" // CheckTakeover has refused all other projects
	hasOwnLabel := converted && (owner == d.project || isOtherRelease)
	if isOwn || hasOwnLabel || d.looksOwn(wanted, current) {
		return nil
	}
	ref := manifest.RefOf(current)
	return fmt.Errorf("the object exists, and may belong to another daemon. Choose another name or namespace. To replace the object, run: "+
		"picket label --overwrite -n %s %s/%s %s=%s", ref.Namespace, strings.ToLower(ref.Kind), ref.Name, project.Label, d.project)
}

func (d *Deployment) looksOwn(wanted, current manifest.Object) bool {
	if ds, ok := current.(*appsv1.DaemonSet); ok {
		isNamedByUser := d.project == ""
		return isNamedByUser || project.IsSameDaemon(ds, wanted.(*appsv1.DaemonSet))
	}
	return apiequality.Semantic.DeepEqual(dataOf(wanted), dataOf(current))
}

func dataOf(object manifest.Object) any {
	if m, ok := object.(*corev1.ConfigMap); ok {
		return corev1.ConfigMap{Data: m.Data, BinaryData: m.BinaryData}
	}
	return object.(*corev1.Secret).Data
}

// usersOf returns the DaemonSets whose templates refer to a ConfigMap or Secret.
func (d *Deployment) usersOf(object manifest.Object) (users []manifest.Ref) {
	for _, ds := range d.daemonSets {
		if slices.Contains(manifest.ConfigRefs(ds), manifest.RefOf(object)) {
			users = append(users, manifest.RefOf(ds))
		}
	}
	return users
}

func (d *Deployment) inputHas(ref manifest.Ref) bool {
	return slices.ContainsFunc(d.Objects, func(object manifest.Object) bool { return manifest.RefOf(object) == ref })
}
