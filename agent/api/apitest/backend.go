package apitest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// The group resources that tests use.
var (
	DaemonSets          = schema.GroupResource{Group: "apps", Resource: "daemonsets"}
	ControllerRevisions = schema.GroupResource{Group: "apps", Resource: "controllerrevisions"}
	Pods                = schema.GroupResource{Resource: "pods"}
	Nodes               = schema.GroupResource{Resource: "nodes"}
	ConfigMaps          = schema.GroupResource{Resource: "configmaps"}
	Secrets             = schema.GroupResource{Resource: "secrets"}
	Events              = schema.GroupResource{Resource: "events"}
	Namespaces          = schema.GroupResource{Resource: "namespaces"}
)

// Versions returns a generator of resourceVersions with the given agent ID.
func Versions(agent uint16) func() uint64 {
	var n atomic.Uint64
	return func() uint64 { return uint64(agent)<<cache.CountBits | n.Add(1) }
}

// Backend implements api.Backend by writing directly to the cache. Tests set the On functions to stub its other methods.
type Backend struct {
	Cache *cache.Cache
	// OnWrite, when set, is called before a write and may refuse it.
	OnWrite  func(cache.Write) error
	Gone     cache.Object // an object that is not in the cache but can still be deleted
	OnLogs   func(ctx context.Context, pod *corev1.Pod, opts *corev1.PodLogOptions, w io.Writer) error
	OnExec   func(ctx context.Context, pod *corev1.Pod, container string, e api.Exec) (int, error)
	OnAttach func(ctx context.Context, pod *corev1.Pod, container string, streams api.Streams) error
	OnDial   func(ctx context.Context, pod *corev1.Pod, port uint16) (net.Conn, error)
	OnWhy    func(name types.NamespacedName) (*whyinfo.Why, error)
	OnUsage  func(kind string) ([]cache.Object, error)

	mu     sync.Mutex
	writes []cache.Write
}

// Writes returns the writes so far, including dry runs.
func (b *Backend) Writes() []cache.Write {
	b.mu.Lock()
	defer b.mu.Unlock()
	return append([]cache.Write(nil), b.writes...)
}

func (b *Backend) Write(_ context.Context, w cache.Write) (cache.Object, error) {
	if b.OnWrite != nil {
		if err := b.OnWrite(w); err != nil {
			return nil, err
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writes = append(b.writes, w)
	old, exists := b.Cache.Get(w.Resource, w.Namespace, w.Name)
	switch {
	case w.Object == nil && b.Gone != nil && b.Gone.GetName() == w.Name:
		return b.Gone, nil
	case w.Create && exists:
		return nil, apierrors.NewAlreadyExists(w.Resource, w.Name)
	case !w.Create && !exists:
		return nil, apierrors.NewNotFound(w.Resource, w.Name)
	case exists && w.UID != "" && w.UID != old.GetUID():
		return nil, apierrors.NewConflict(w.Resource, w.Name, fmt.Errorf("uid is %s", old.GetUID()))
	case exists && w.ResourceVersion != "" && w.ResourceVersion != old.GetResourceVersion():
		return nil, apierrors.NewConflict(w.Resource, w.Name, errors.New("the object has been modified; please apply your changes to the latest version and try again"))
	}
	if w.Object == nil {
		if w.DryRun {
			return old, nil
		}
		return b.Cache.Delete(w.Resource, w.Namespace, w.Name), nil
	}
	if w.DryRun {
		return w.Object, nil
	}
	obj := w.Object.DeepCopyObject().(cache.Object)
	if !exists {
		obj.SetUID(types.UID(uuid.NewString()))
		obj.SetCreationTimestamp(metav1.Now().Rfc3339Copy())
	}
	if ds, ok := obj.(*appsv1.DaemonSet); ok {
		b.updateHistory(ds)
	}
	return b.Cache.Set(w.Resource, obj), nil
}

// updateHistory updates the DaemonSet's ControllerRevisions.
func (b *Backend) updateHistory(ds *appsv1.DaemonSet) {
	var history []*appsv1.ControllerRevision
	for _, obj := range b.Cache.List(ControllerRevisions, ds.Namespace, nil, nil) {
		if rev := obj.(*appsv1.ControllerRevision); metav1.IsControlledBy(rev, ds) {
			history = append(history, rev.DeepCopy())
		}
	}
	for _, rev := range daemonset.NextHistory(history, ds, nil) {
		b.Cache.Set(ControllerRevisions, rev.DeepCopy())
	}
}

func (b *Backend) Logs(ctx context.Context, pod *corev1.Pod, opts *corev1.PodLogOptions, w io.Writer) error {
	if b.OnLogs == nil {
		return nil
	}
	return b.OnLogs(ctx, pod, opts, w)
}

func (b *Backend) Exec(ctx context.Context, pod *corev1.Pod, container string, e api.Exec) (int, error) {
	if b.OnExec == nil {
		return 0, errors.New("there is no exec in this test")
	}
	return b.OnExec(ctx, pod, container, e)
}

func (b *Backend) Attach(ctx context.Context, pod *corev1.Pod, container string, streams api.Streams) error {
	if b.OnAttach == nil {
		return errors.New("there is no attach in this test")
	}
	return b.OnAttach(ctx, pod, container, streams)
}

func (b *Backend) Dial(ctx context.Context, pod *corev1.Pod, port uint16) (net.Conn, error) {
	if b.OnDial == nil {
		return nil, errors.New("nothing listens in this test")
	}
	return b.OnDial(ctx, pod, port)
}

func (b *Backend) Why(_ context.Context, name types.NamespacedName) (*whyinfo.Why, error) {
	if b.OnWhy == nil {
		return nil, apierrors.NewNotFound(DaemonSets, name.Name)
	}
	return b.OnWhy(name)
}

func (b *Backend) Usage(_ context.Context, kind string) ([]cache.Object, error) {
	if b.OnUsage == nil {
		return nil, nil
	}
	return b.OnUsage(kind)
}

// Promoter adapts a function to api.Promoter. It ignores the author.
type Promoter func(name types.NamespacedName, p api.Promotion) (string, error)

func (p Promoter) Promote(_ context.Context, name types.NamespacedName, what api.Promotion, _ string) (string, error) {
	return p(name, what)
}

// Backups implements api.Backups with a fixed backup. Restore only compares the objects with that backup.
type Backups struct{ File backup.File }

func (b Backups) Backup(context.Context) (backup.File, error) { return b.File, nil }

func (b Backups) Restore(_ context.Context, objects []backup.Object, o backup.Options) ([]backup.Result, error) {
	results := []backup.Result{}
	for _, object := range objects {
		r := backup.Result{Object: object.Key, Outcome: backup.Restored}
		i := slices.IndexFunc(b.File.Objects, func(own backup.Object) bool { return own.Key == object.Key })
		switch {
		case strings.HasPrefix(object.Key, "Mesh/"):
			r.Outcome, r.Message = backup.Refused, "there are none of these"
		case i >= 0 && bytes.Equal(b.File.Objects[i].Body, object.Body):
			r.Outcome = backup.Unchanged
		case i >= 0 && o.Replace:
			r.Outcome = backup.Replaced
		case i >= 0:
			r.Outcome = backup.Kept
		}
		results = append(results, r)
	}
	return results, nil
}

// Write lets tests outside the agent implement Backend.OnWrite.
type Write = cache.Write
