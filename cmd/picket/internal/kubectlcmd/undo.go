package kubectlcmd

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/rollout"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/polymorphichelpers"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// kubectlRollbacker is kubectl's original RollbackerFn.
var kubectlRollbacker = polymorphichelpers.RollbackerFn

// ReplaceUndoWarning replaces the warning of rollout undo about 'kubectl apply', which kubectl prints even if nothing is rolled back.
func ReplaceUndoWarning(root *cobra.Command, f cmdutil.Factory, streams genericiooptions.IOStreams) {
	polymorphichelpers.RollbackerFn = func(getter genericclioptions.RESTClientGetter, mapping *meta.RESTMapping) (polymorphichelpers.Rollbacker, error) {
		rollbacker, err := kubectlRollbacker(getter, mapping)
		return warningRollbacker{rollbacker, streams.ErrOut}, err
	}
	quiet := streams
	quiet.ErrOut = io.Discard // kubectl writes only its warning there
	parent := cli.MustFind(root, "rollout")
	parent.RemoveCommand(cli.MustFind(parent, "undo"))
	parent.AddCommand(rollout.NewCmdRolloutUndo(root.Name(), f, quiet))
}

// warningRollbacker warns after it has rolled back a DaemonSet that was applied from a manifest. After an automatic rollback the
// previous revision is the failed revision, so a script that undoes a failed update must change nothing.
type warningRollbacker struct {
	polymorphichelpers.Rollbacker
	errOut io.Writer
}

func (r warningRollbacker) Rollback(obj runtime.Object, annotations map[string]string, revision int64, dryRun cmdutil.DryRunStrategy) (string, error) {
	ds, ok := obj.(*appsv1.DaemonSet)
	if ok && revision == 0 && revisionmeta.HasFailed(ds) {
		fmt.Fprintln(r.errOut, "To accept the restored revision, run: "+revisionmeta.AcceptCommand(ds))
		return "skipped rollback (the failed update is already rolled back; use --to-revision to choose another revision)", nil
	}
	result, err := r.Rollbacker.Rollback(obj, annotations, revision, dryRun)
	if ok && result == "rolled back" && dryRun == cmdutil.DryRunNone && metav1.HasAnnotation(ds.ObjectMeta, corev1.LastAppliedConfigAnnotation) {
		fmt.Fprintln(r.errOut, "Warning: if your manifest file still has the newer version, applying it again repeats the update")
	}
	return result, err
}
