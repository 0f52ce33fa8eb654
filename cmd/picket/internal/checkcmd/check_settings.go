package checkcmd

import (
	"context"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/spec/protect"
)

// addSettings gives a DaemonSet the defaults that a door would give it, and adds its settings to the file's last placement.
func (r *checkReport) addSettings(ctx context.Context, file int, ref manifest.Ref, ds *appsv1.DaemonSet, t *checkTarget) error {
	if ref.Kind != manifest.KindDaemonSet {
		return nil
	}
	defaults, err := t.fleetDefaults(ctx)
	if err != nil {
		return err
	}
	next := protect.Copy{Values: defaults.For(ds.Annotations)}
	next.Store(&ds.ObjectMeta)
	if t.client != nil && protect.CanaryCount(ds.Annotations) > 0 {
		stored, err := t.client.AppsV1().DaemonSets(ds.Namespace).Get(ctx, ds.Name, metav1.GetOptions{})
		if err != nil && !apierrors.IsNotFound(err) {
			return err
		}
		next.Canaries = protect.CopyOf(stored.Annotations).Canaries
		next.Store(&ds.ObjectMeta)
	}
	r.Files[file].Placements[len(r.Files[file].Placements)-1].Settings = protect.Settings(ds.Annotations)
	return nil
}

// noteDefaults records the fleet's defaults, if an object of the files has them.
func (t *checkTarget) noteDefaults(obj manifest.Object) {
	if cm, ok := obj.(*corev1.ConfigMap); ok && cm.Namespace == protect.Namespace && cm.Name == protect.ConfigMap {
		t.defaults = protect.OfConfigMap(cm.Data)
	}
}

// fleetDefaults returns the defaults of the files or the fleet. A plain host lacks the ConfigMap, but has the DaemonSets with their copies.
func (t *checkTarget) fleetDefaults(ctx context.Context) (protect.Values, error) {
	if t.defaults != nil {
		return t.defaults, nil
	}
	t.defaults = protect.OfConfigMap(nil)
	if t.client == nil {
		return t.defaults, nil
	}
	cm, request := &corev1.ConfigMap{}, t.client.CoreV1().RESTClient().Get().Namespace(protect.Namespace).Resource("configmaps").Name(protect.ConfigMap)
	if request.WarningHandlerWithContext(rest.NoWarnings{}).Do(ctx).Into(cm) == nil {
		t.noteDefaults(cm)
		return t.defaults, nil
	}
	sets, err := t.client.AppsV1().DaemonSets(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	for _, ds := range sets.Items {
		if values := protect.CopyOf(ds.Annotations).Values; values.ProtectsFleet() {
			t.defaults = values
			break
		}
	}
	return t.defaults, nil
}
