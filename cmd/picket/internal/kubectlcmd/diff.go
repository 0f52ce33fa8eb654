package kubectlcmd

import (
	"errors"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/diff"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/utils/exec"

	"github.com/picketd/picket/cmd/picket/internal/checkcmd"
	"github.com/picketd/picket/cmd/picket/internal/cli"
)

// ExtendDiff lets diff show what apply would do with a compose project, and hides the values of Secrets that kubectl would print.
func ExtendDiff(root *cobra.Command, f cmdutil.Factory, streams genericiooptions.IOStreams, manifests *checkcmd.ManifestInput) {
	cmd := cli.MustFind(root, "diff")
	cmd.Long += "\n\n A compose file or its directory is converted as by 'picket apply'."
	cmd.Run = func(cmd *cobra.Command, args []string) {
		p, err := prepareProject(cmd, f, streams, manifests)
		cmdutil.CheckDiffErr(err)
		if p != nil {
			err = p.diff()
		} else {
			err = diffManifests(cmd, f, streams, args)
		}
		if exit, ok := errors.AsType[exec.ExitError](err); ok && exit.ExitStatus() == 1 {
			cmdutil.CheckErr(cmdutil.ErrExit)
		}
		cmdutil.CheckDiffErr(err)
	}
}

// diffManifests runs kubectl's diff. It reads the flags again, because they are bound to options that this package cannot change.
func diffManifests(cmd *cobra.Command, f cmdutil.Factory, streams genericiooptions.IOStreams, args []string) error {
	o := diff.NewDiffOptions(streams)
	o.FilenameOptions.Filenames = cmdutil.GetFlagStringSlice(cmd, "filename")
	o.FilenameOptions.Kustomize = cmdutil.GetFlagString(cmd, "kustomize")
	o.FilenameOptions.Recursive = cmdutil.GetFlagBool(cmd, "recursive")
	o.Selector = cmdutil.GetFlagString(cmd, "selector")
	o.Concurrency = cmdutil.GetFlagInt(cmd, "concurrency")
	o.ShowManagedFields = cmdutil.GetFlagBool(cmd, "show-managed-fields")
	o.ShowSecrets = cmdutil.GetFlagBool(cmd, "show-secrets")
	if !o.ShowSecrets {
		o.Diff.Exec = maskingExec{o.Diff.Exec}
	}
	if err := o.Complete(f, cmd, args); err != nil {
		return err
	}
	if err := o.Validate(); err != nil {
		return err
	}
	return o.Run()
}
