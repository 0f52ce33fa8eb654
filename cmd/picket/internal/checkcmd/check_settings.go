package checkcmd

import (
	"context"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/wavecheck"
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
	unprotected := manifest.Doubts(ds)
	next.Store(&ds.ObjectMeta)
	r.withdrawDoubts(file, ref, unprotected, manifest.Doubts(ds))
	if t.client != nil && protect.CanaryCount(ds.Annotations) > 0 {
		stored, err := t.storedDaemonSet(ctx, ds)
		if err != nil {
			return err
		}
		if stored != nil {
			next.Canaries = protect.CopyOf(stored.Annotations).Canaries
			next.Store(&ds.ObjectMeta)
		}
	}
	p := &r.Files[file].Placements[len(r.Files[file].Placements)-1]
	p.Settings, p.BlindSpot = protect.Settings(ds.Annotations), blindSpotOf(ds)
	return nil
}

// withdrawDoubts removes the warnings about an object that apply only without the fleet's defaults.
func (r *checkReport) withdrawDoubts(file int, ref manifest.Ref, without, with []manifest.Warning) {
	findings := &r.Files[file].Findings
	count := len(*findings)
	*findings = slices.DeleteFunc(*findings, func(f finding) bool {
		isSame := func(w manifest.Warning) bool { return w.Field == f.Field && w.Text == f.Message }
		return f.Object == ref.String() && slices.ContainsFunc(without, isSame) && !slices.ContainsFunc(with, isSame)
	})
	r.Warnings -= count - len(*findings)
}

// blindSpotOf returns a note for a protected daemon that only the comparison with its old pod can judge.
func blindSpotOf(ds *appsv1.DaemonSet) string {
	hasProbe := slices.ContainsFunc(ds.Spec.Template.Spec.Containers, func(c corev1.Container) bool {
		return c.ReadinessProbe != nil || c.LivenessProbe != nil
	})
	subject := "without a probe or " + wavecheck.Annotation + ", "
	if annotations := ds.Spec.Template.Annotations; dockerlike.HasDefaults(annotations) && !dockerlike.IgnoresImageCheck(annotations) {
		subject = "without a HEALTHCHECK in the image, a health check or " + wavecheck.Annotation + ", "
	}
	switch {
	case hasProbe, ds.Annotations[wavecheck.Annotation] != "", !protect.IsOn(ds.Annotations):
		return ""
	case protect.AnomalyPolicy(ds.Annotations) == protect.AnomalyHold:
		return subject + "about half of the bad changes that do not crash pass the canary, such as wrong data and failures of UDP"
	}
	return subject + "a bad change that does not crash passes the canary; picket protect --strict holds about half of them"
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
