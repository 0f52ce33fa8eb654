package kubectlcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// NewAcceptCommand returns `picket rollout accept`.
func NewAcceptCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:                   "accept (NAME | daemonset/NAME)",
		DisableFlagsInUseLine: true,
		Short:                 "Accept the revision that an automatic rollback has restored",
		Long: templates.LongDesc(`
			Accept the revision that an automatic rollback has restored.

			The update is then no longer reported as failed, and you can apply the failed change again. No pod restarts. The command removes the
			annotation ` + revisionmeta.AnnotationFailed + `.`),
		Example: templates.Examples(`
			# Keep the restored revision of the DaemonSet web
			picket rollout accept ds/web`),
		ValidArgsFunction: cli.CompleteWorkload(f),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, err := cli.ParseDaemonSetName(f, cmd, args)
			if err != nil {
				return err
			}
			return acceptRestored(cmd.Context(), f, name, streams)
		},
	}
}

func acceptRestored(ctx context.Context, f cmdutil.Factory, name types.NamespacedName, streams genericiooptions.IOStreams) error {
	client, err := f.KubernetesClientSet()
	if err != nil {
		return err
	}
	sets := client.AppsV1().DaemonSets(name.Namespace)
	ds, err := sets.Get(ctx, name.Name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if !revisionmeta.HasFailed(ds) {
		_, err := fmt.Fprintf(streams.Out, "daemonset.apps/%s unchanged (it has no rollback to accept)\n", name.Name)
		return err
	}
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:null}}}`, revisionmeta.AnnotationFailed)
	ds, err = sets.Patch(ctx, name.Name, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: "kubectl-rollout"})
	if err != nil {
		return err
	}
	if p, ok := report.OutdatedConfig(ds); ok {
		fmt.Fprintln(streams.ErrOut, "Warning:", cli.EscapeControls(p.Message))
	}
	_, err = fmt.Fprintf(streams.Out, "daemonset.apps/%s accepted\n", name.Name)
	return err
}
