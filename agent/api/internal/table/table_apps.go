package table

import (
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/internal/manifest"
)

// DaemonSets prints DaemonSets.
var DaemonSets = Printer{
	Columns: []metav1.TableColumnDefinition{
		nameColumn,
		integerColumn("Desired", "Hosts that should run the pod."),
		integerColumn("Current", "Hosts that should run the pod and have one."),
		integerColumn("Ready", "Hosts whose pod is ready."),
		integerColumn("Up-to-date", "Hosts whose pod has the current revision."),
		integerColumn("Available", "Hosts whose pod has been ready for minReadySeconds."),
		stringColumn("Node Selector", "Labels a host must have."),
		ageColumn,
		wide(stringColumn("Containers", "Names of the containers.")),
		wide(stringColumn("Images", "Images of the containers.")),
		wide(stringColumn("Selector", "Label selector of the pods.")),
	},
	Cells: func(obj manifest.Object, now time.Time) []any {
		ds := obj.(*appsv1.DaemonSet)
		names, images := containerCells(ds.Spec.Template.Spec.Containers)
		return []any{
			ds.Name,
			int64(ds.Status.DesiredNumberScheduled), int64(ds.Status.CurrentNumberScheduled), int64(ds.Status.NumberReady),
			int64(ds.Status.UpdatedNumberScheduled), int64(ds.Status.NumberAvailable),
			labels.FormatLabels(ds.Spec.Template.Spec.NodeSelector), age(ds.CreationTimestamp, now),
			names, images, selectorText(ds.Spec.Selector),
		}
	},
}

// ControllerRevisions prints ControllerRevisions.
var ControllerRevisions = Printer{
	Columns: []metav1.TableColumnDefinition{nameColumn, stringColumn("Controller", "Object that the revision belongs to."), integerColumn("Revision", "Revision number."), ageColumn},
	Cells: func(obj manifest.Object, now time.Time) []any {
		rev := obj.(*appsv1.ControllerRevision)
		controller := "<none>"
		if owner := metav1.GetControllerOf(rev); owner != nil {
			group, _, _ := strings.Cut(owner.APIVersion, "/")
			controller = strings.ToLower(owner.Kind) + "." + group + "/" + owner.Name
		}
		return []any{rev.Name, controller, rev.Revision, age(rev.CreationTimestamp, now)}
	},
}
