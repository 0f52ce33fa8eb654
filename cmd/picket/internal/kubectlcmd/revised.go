package kubectlcmd

import (
	"context"
	"io"

	appsv1 "k8s.io/api/apps/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/kubectl/pkg/cmd/apply"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// These are two of the words with which apply reports an object.
const (
	operationConfigured = "configured"
	operationUnchanged  = "unchanged"
)

// revisedLines keeps apply from calling a DaemonSet unchanged that gets a new revision for an applied ConfigMap or Secret. That object may
// follow the DaemonSet, so the line waits until all objects are written, and so do the later lines.
type revisedLines struct {
	client kubernetes.Interface
	// before has the DaemonSets that may get such a revision, as they were before the first write.
	before map[types.NamespacedName]*appsv1.DaemonSet

	waiting    []appliedLine
	hasWritten bool // an object was not unchanged
}

type appliedLine struct {
	name      types.NamespacedName // zero unless it is an unchanged DaemonSet of revisedLines.before
	operation string
	print     func(operation string) error
}

// newRevisedLines reads the DaemonSets among the objects that use a ConfigMap or Secret among them.
func newRevisedLines(ctx context.Context, client kubernetes.Interface, objects []manifest.Object) (*revisedLines, error) {
	refs := sets.New[manifest.Ref]()
	for _, object := range objects {
		refs.Insert(manifest.RefOf(object))
	}

	r := &revisedLines{client: client, before: map[types.NamespacedName]*appsv1.DaemonSet{}}
	for _, object := range objects {
		ds, ok := object.(*appsv1.DaemonSet)
		if !ok || !refs.HasAny(manifest.ConfigRefs(ds)...) {
			continue
		}
		stored, err := client.AppsV1().DaemonSets(ds.Namespace).Get(ctx, ds.Name, metav1.GetOptions{})
		switch {
		case apierrors.IsNotFound(err):
		case err != nil:
			return nil, err
		case daemonset.RestartsOnConfig(stored):
			r.before[nameOf(stored)] = stored
		}
	}
	return r, nil
}

func nameOf(object metav1.Object) types.NamespacedName {
	return types.NamespacedName{Namespace: object.GetNamespace(), Name: object.GetName()}
}

// add calls print with the operation on an object, at once or in flush.
func (r *revisedLines) add(object runtime.Object, operation string, print func(operation string) error) error {
	line := appliedLine{operation: operation, print: print}
	named, hasName := object.(metav1.Object)
	mayBeRevised := hasName && object.GetObjectKind().GroupVersionKind().Kind == manifest.KindDaemonSet
	switch {
	case operation != operationUnchanged:
		r.hasWritten = true
	case mayBeRevised && r.before[nameOf(named)] != nil:
		line.name = nameOf(named)
	}

	if line.name.Name == "" && len(r.waiting) == 0 {
		return print(operation)
	}
	r.waiting = append(r.waiting, line)
	return nil
}

// flush prints the waiting lines.
func (r *revisedLines) flush(ctx context.Context) error {
	lines := r.waiting
	r.waiting = nil
	for _, line := range lines {
		if line.name.Name != "" && r.hasWritten && r.isRevised(ctx, line.name) {
			line.operation = operationConfigured
		}
		if err := line.print(line.operation); err != nil {
			return err
		}
	}
	return nil
}

// isRevised compares the pod templates, which have a fingerprint of the contents.
func (r *revisedLines) isRevised(ctx context.Context, name types.NamespacedName) bool {
	now, err := r.client.AppsV1().DaemonSets(name.Namespace).Get(ctx, name.Name, metav1.GetOptions{})
	return err == nil && !apiequality.Semantic.DeepEqual(now.Spec.Template, r.before[name].Spec.Template)
}

// intercept makes kubectl's apply print its lines through add.
func (r *revisedLines) intercept(o *apply.ApplyOptions) {
	toPrinter := o.ToPrinter
	o.ToPrinter = func(operation string) (printers.ResourcePrinter, error) {
		if _, err := toPrinter(operation); err != nil {
			return nil, err
		}
		return printers.ResourcePrinterFunc(func(object runtime.Object, out io.Writer) error {
			return r.add(object, operation, func(operation string) error {
				printer, err := toPrinter(operation)
				if err != nil {
					return err
				}
				return printer.PrintObj(object, out)
			})
		}), nil
	}
}
