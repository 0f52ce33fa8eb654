package core

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
)

// AnyKey stands for the key of any object that only doors may write.
const AnyKey = ""

// CheckWritable returns an error if this host may not write an object now.
func (e *Env) CheckWritable(key string) error {
	why := cmp.Or(e.RemovedReason, e.OutdatedReason)
	if why == "" && e.Hold != nil && !canEndHold(key) {
		why = e.Hold.String()
	}
	if _, own := nodes.OfKey(key); !own && why != "" {
		return &cluster.NotPermittedError{Reason: "this host does not accept writes: " + why}
	}
	return fleet.CheckPermitted(cluster.Signer{Node: e.Node.Name, Door: e.Fleet.SelfIsDoor()}, key)
}

// canEndHold reports whether an object is the fleet level, or the Node of a host, which a user may have to delete.
func canEndHold(key string) bool {
	ref, _ := objects.RefOf(key)
	return key == objects.LevelKey || ref.Kind == manifest.KindNode
}

// RetryOnConflict retries a write that failed because another host had just changed the object. It reads that change first.
func (e *Env) RetryOnConflict(write func() error) error {
	for range 10 {
		if err := write(); !errors.Is(err, cluster.ErrUnseen) {
			return err
		}
		e.Objects.Refresh()
	}
	return apierrors.NewServiceUnavailable("other hosts keep changing the object; try again")
}

// OnlyStatusDiffers reports whether two versions of a DaemonSet or a Job differ in nothing that a client can write.
func OnlyStatusDiffers(earlier, later cache.Object) bool {
	withoutStatus := func(o cache.Object) any {
		switch o := o.(type) {
		case *appsv1.DaemonSet:
			return &appsv1.DaemonSet{ObjectMeta: withoutVersion(o.ObjectMeta), Spec: o.Spec}
		case *batchv1.Job:
			return &batchv1.Job{ObjectMeta: withoutVersion(o.ObjectMeta), Spec: o.Spec}
		}
		return nil
	}
	a := withoutStatus(earlier)
	return a != nil && equality.Semantic.DeepEqual(a, withoutStatus(later))
}

func withoutVersion(meta metav1.ObjectMeta) metav1.ObjectMeta {
	meta.ResourceVersion = ""
	return meta
}

// alreadyExists says how to update a Secret or a ConfigMap. Otherwise users delete it first, which leaves nothing to roll back to.
func alreadyExists(w cache.Write) error {
	err := apierrors.NewAlreadyExists(w.Resource, w.Name)
	if w.Resource.Resource == "secrets" || w.Resource.Resource == "configmaps" {
		err.ErrStatus.Message += ". To update it, end the same command with: --dry-run=client -o yaml | picket apply -f -"
	}
	return err
}

// CheckPreconditions returns an API error if a write does not match the current object.
func CheckPreconditions(w cache.Write, current cache.Object, exists bool) error {
	switch {
	case w.Create && exists:
		return alreadyExists(w)
	case !w.Create && !exists:
		return apierrors.NewNotFound(w.Resource, w.Name)
	case !exists:
		return nil
	case w.Object != nil && w.Resource != pods.Resource && current.GetDeletionTimestamp() != nil:
		return apierrors.NewConflict(w.Resource, w.Name, errors.New("the object is being deleted; try again after its last pod has stopped"))
	case w.UID != "" && w.UID != current.GetUID():
		return apierrors.NewConflict(w.Resource, w.Name, fmt.Errorf("precondition failed: UID in precondition: %s, UID in object meta: %s", w.UID, current.GetUID()))
	case w.ResourceVersion != "" && w.ResourceVersion != current.GetResourceVersion():
		return apierrors.NewConflict(w.Resource, w.Name, errors.New("the object has been modified; please apply your changes to the latest version and try again"))
	}
	return nil
}

// AsStatus converts errors, for example of a full or read-only disk, to API errors for kubectl users.
func AsStatus(err error) error {
	var status apierrors.APIStatus
	var tooLarge *cluster.TooLargeError
	var forbidden *cluster.NotPermittedError
	switch {
	case errors.As(err, &status), errors.Is(err, cluster.ErrUnseen):
		return err
	case errors.As(err, &tooLarge):
		return apierrors.NewRequestEntityTooLargeError(tooLarge.Error())
	case errors.As(err, &forbidden):
		return &apierrors.StatusError{ErrStatus: metav1.Status{
			Status: metav1.StatusFailure, Code: http.StatusForbidden, Reason: metav1.StatusReasonForbidden, Message: forbidden.Error(),
		}}
	}
	return apierrors.NewInternalError(fmt.Errorf("nothing was changed: %w", err))
}

// Commit saves writes in one transaction, sends the stored objects to other hosts, and publishes them.
func (e *Env) Commit(writes []cluster.Write) error {
	if len(writes) == 0 {
		return nil
	}
	if err := e.CheckWritable(writes[0].Key); err != nil {
		return err
	}
	stored, err := e.Store.PutAll(e.Objects.BeforeCommit(writes))
	if err != nil {
		return err
	}
	e.Fleet.Send(stored)
	for _, o := range stored {
		if err := e.Objects.Apply(o); err != nil {
			return err
		}
	}
	return nil
}
