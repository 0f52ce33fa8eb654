package kubectlcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/types"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/cli-runtime/pkg/resource"
	watchtools "k8s.io/client-go/tools/watch"
	"k8s.io/kubectl/pkg/cmd/rollout"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/scheme"

	"github.com/picketd/picket/cmd/picket/internal/cli"
)

// statusCommand is one run of rollout status.
type statusCommand struct {
	*rollout.RolloutStatusOptions
	factory cmdutil.Factory
}

// ExtendRolloutStatus makes rollout status exit if a rollout is stalled, as it does for a Deployment. In a terminal, it shows what
// apply --wait shows. Elsewhere it prints kubectl's lines without repetitions, and on stderr what happens next while a new pod is in
// trouble.
func ExtendRolloutStatus(root *cobra.Command, f cmdutil.Factory, streams genericiooptions.IOStreams) {
	cli.MustFind(root, "rollout", "status").Run = func(cmd *cobra.Command, args []string) {
		o := rollout.NewRolloutStatusOptions(streams)
		o.FilenameOptions.Filenames = cmdutil.GetFlagStringSlice(cmd, "filename")
		o.FilenameOptions.Kustomize = cmdutil.GetFlagString(cmd, "kustomize")
		o.FilenameOptions.Recursive = cmdutil.GetFlagBool(cmd, "recursive")
		o.LabelSelector = cmdutil.GetFlagString(cmd, "selector")
		o.Watch = cmdutil.GetFlagBool(cmd, "watch")
		o.Revision = cmdutil.GetFlagInt64(cmd, "revision")
		o.Timeout = cmdutil.GetFlagDuration(cmd, "timeout")

		cmdutil.CheckErr(o.Complete(f, args))
		cmdutil.CheckErr(o.Validate())
		cmdutil.CheckErr(statusCommand{o, f}.run(cmd.Context()))
	}
}

// run waits for each rollout, also after another one has failed.
func (c statusCommand) run(ctx context.Context) error {
	rollouts, findErr := c.findRollouts()
	if len(rollouts) == 0 && findErr == nil {
		fmt.Fprintf(c.ErrOut, "No resources found in %s namespace.\n", c.Namespace)
	}

	await := func(i int) error { return c.awaitInScript(ctx, rollouts[i].NamespacedName) }
	if c.Watch && printers.IsTerminal(c.Out) && printers.IsTerminal(c.ErrOut) {
		s, err := newWaitSession(c.factory, c.ErrOut, c.Timeout)
		if err != nil {
			return err
		}
		s.expect(ctx, rollouts)
		await = func(i int) error { return s.await(ctx, rollouts[i], rollouts[i+1:]) }
	}

	errs := []error{findErr}
	for i := range rollouts {
		err := await(i)
		if errors.As(err, new(interruptedError)) {
			return err
		}
		errs = append(errs, err)
	}
	return utilerrors.Reduce(utilerrors.NewAggregate(errs))
}

// findRollouts returns the DaemonSets that exist, and the errors about other objects.
func (c statusCommand) findRollouts() (rollouts []awaitedRollout, err error) {
	result := c.Builder().
		WithScheme(scheme.Scheme, scheme.Scheme.PrioritizedVersionsAllGroups()...).
		NamespaceParam(c.Namespace).DefaultNamespace().
		LabelSelectorParam(c.LabelSelector).
		FilenameParam(c.EnforceNamespace, c.FilenameOptions).
		ResourceTypeOrNameArgs(true, c.BuilderArgs...).
		ContinueOnError().
		Latest().
		Flatten().
		Do()

	err = result.Visit(func(info *resource.Info, _ error) error {
		// Of the kinds that picket serves, kubectl has a viewer only for DaemonSets.
		if _, err := c.StatusViewerFn(info.ResourceMapping()); err != nil {
			return err
		}
		rollouts = append(rollouts, awaitedRollout{NamespacedName: types.NamespacedName{Namespace: info.Namespace, Name: info.Name}})
		return nil
	})
	return rollouts, err
}

func (c statusCommand) awaitInScript(ctx context.Context, name types.NamespacedName) error {
	client, err := c.factory.KubernetesClientSet()
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	limited, cancel := watchtools.ContextWithOptionalTimeout(ctx, c.Timeout)
	defer cancel()

	w := &verdictWait{factory: c.factory, shown: &shown{}, lines: cli.Escaping(c.Out), notes: cli.Escaping(c.ErrOut), isSnapshot: !c.Watch}
	err = w.run(limited, client, name, nil)
	if ctx.Err() != nil {
		return interruptedError{name}
	}
	return err
}
