// Package kubectlcmd extends kubectl's commands apply, delete, diff, get, rollout and wait.
package kubectlcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/resource"
	"k8s.io/client-go/kubernetes"
	"k8s.io/kubectl/pkg/cmd/apply"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"
	"k8s.io/kubectl/pkg/validation"

	"github.com/picketd/picket/cmd/picket/internal/checkcmd"
	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// AddApplyWait makes apply's --wait, which in kubectl waits only for deletions, wait for rollouts and Jobs as well.
func AddApplyWait(root *cobra.Command, f cmdutil.Factory, streams genericiooptions.IOStreams, g *checkcmd.ManifestInput) {
	cmd := cli.MustFind(root, "apply")
	cmd.ResetFlags() // kubectl's own flags are bound to options that this package cannot read
	flags := apply.NewApplyFlags(streams)
	flags.AddFlags(cmd)
	cmd.Flags().Lookup("wait").Usage = "If true, wait until the DaemonSets are rolled out on all their hosts, the Jobs have finished, and deleted objects are gone."
	cmd.Flags().Lookup("timeout").Usage = "How long to wait for each object. Zero means no limit for a rollout or a Job, and a default limit for a deletion."
	cmd.Flags().Lookup("prune").Usage = "If true, delete the objects that a compose project no longer has. With manifests, delete the applied " +
		"objects that match -l or --all, and are not in the files."
	cmd.Long, _, _ = strings.Cut(cmd.Long, "\n\n Alpha Disclaimer: the --prune")
	cmd.Example = strings.Replace(cmd.Example, "  # Note: --prune is still in Alpha\n", "", 1)
	cmd.Example += "\n\n" + templates.Examples(`
		# Apply the configuration in web.yaml, and wait until its DaemonSet is rolled out
		kubectl apply -f web.yaml --wait

		# Deploy the compose project in this directory, and delete the daemons of removed services
		kubectl apply -f . --wait --prune`)
	cmd.Long += "\n\n A compose file or its directory is converted as by 'picket create daemonset'. Then --prune deletes the objects that the " +
		"project no longer has."
	cmd.Run = func(cmd *cobra.Command, args []string) {
		p, err := prepareProject(cmd, f, streams, g)
		cmdutil.CheckErr(err)
		if p != nil {
			cmdutil.CheckErr(p.apply(flags.PrintFlags))
			return
		}
		o, err := flags.ToOptions(f, cmd, "kubectl", args)
		cmdutil.CheckErr(err)
		if g.IsWellFormed() {
			disableOpenAPI(o, cmd)
		}
		cmdutil.CheckErr(o.Validate())
		if err = runApply(cmd.Context(), f, o, g); err != nil {
			fmt.Fprint(streams.ErrOut, cli.EscapeControls(checkcmd.ExplainUnservedKinds(err.Error())))
		}
		cmdutil.CheckErr(err)
		if o.DryRunStrategy == cmdutil.DryRunNone {
			applied, err := o.GetObjects()
			cmdutil.CheckErr(err)
			cmdutil.CheckErr(followApplied(cmd, f, streams, applied))
		}
	}
}

// runApply runs kubectl's apply.
func runApply(ctx context.Context, f cmdutil.Factory, o *apply.ApplyOptions, g *checkcmd.ManifestInput) error {
	if o.DryRunStrategy != cmdutil.DryRunNone {
		return o.Run()
	}
	client, err := f.KubernetesClientSet()
	if err != nil {
		return err
	}
	lines, err := newRevisedLines(ctx, client, g.Objects(o.Namespace))
	if err != nil {
		return err
	}

	lines.intercept(o)
	err = o.Run()
	return cmp.Or(err, lines.flush(ctx))
}

// followApplied prints advice about the applied Jobs and, with --wait, waits for them and for the rollouts.
func followApplied(cmd *cobra.Command, f cmdutil.Factory, streams genericiooptions.IOStreams, applied []*resource.Info) error {
	if cmdutil.GetFlagBool(cmd, "wait") {
		return awaitApplied(cmd.Context(), f, streams.ErrOut, applied, cmdutil.GetFlagDuration(cmd, "timeout"))
	}
	for _, info := range applied {
		if j := jobOf(info); j != nil {
			fmt.Fprint(streams.ErrOut, adviseOnJob(j, false))
		}
	}
	return nil
}

// awaitApplied waits for the Jobs and DaemonSets in their order, and then for the DaemonSets that the other objects restart.
func awaitApplied(ctx context.Context, f cmdutil.Factory, errOut io.Writer, applied []*resource.Info, timeout time.Duration) error {
	s, err := newWaitSession(f, errOut, timeout)
	if err != nil {
		return err
	}
	s.isApply = true

	var rollouts []awaitedRollout
	for _, info := range applied {
		if isDaemonSet(info) {
			name := types.NamespacedName{Namespace: info.Namespace, Name: info.Name}
			rollouts = append(rollouts, awaitedRollout{NamespacedName: name, onDelete: hasOnDeleteStrategy(info), needsLiveConfig: true})
		}
	}
	restarted, err := restartedBy(ctx, f, applied)
	if err != nil {
		return err
	}
	rollouts = append(rollouts, restarted...)
	s.expect(ctx, rollouts)

	awaitNext := func() error {
		next := rollouts[0]
		rollouts = rollouts[1:]
		return s.await(ctx, next, rollouts)
	}
	for _, info := range applied {
		if j := jobOf(info); j != nil {
			fmt.Fprint(errOut, adviseOnJob(j, true))
			err = awaitAppliedJob(ctx, f, errOut, j, timeout)
		} else if isDaemonSet(info) {
			err = awaitNext()
		}
		if err != nil {
			return err
		}
	}
	for len(rollouts) > 0 && err == nil {
		err = awaitNext()
	}
	return err
}

func isDaemonSet(info *resource.Info) bool {
	return info.Mapping.GroupVersionKind.Kind == manifest.KindDaemonSet
}

// restartedBy returns the daemon sets that roll out the applied ConfigMaps and Secrets, unless they were applied too.
func restartedBy(ctx context.Context, f cmdutil.Factory, applied []*resource.Info) (restarted []awaitedRollout, err error) {
	refs, namespaces := sets.New[manifest.Ref](), sets.New[string]()
	for _, info := range applied {
		ref := manifest.Ref{Kind: info.Mapping.GroupVersionKind.Kind, Namespace: info.Namespace, Name: info.Name}
		refs.Insert(ref)
		if ref.Kind == manifest.KindConfigMap || ref.Kind == manifest.KindSecret {
			namespaces.Insert(ref.Namespace)
		}
	}
	client, err := f.KubernetesClientSet()
	if err != nil {
		return nil, err
	}
	for _, namespace := range sets.List(namespaces) {
		list, err := client.AppsV1().DaemonSets(namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, fmt.Errorf("cannot find the daemon sets that use the applied ConfigMaps and Secrets: %w", err)
		}
		for _, ds := range list.Items {
			if daemonset.RestartsOnConfig(&ds) && !refs.Has(manifest.RefOf(&ds)) && refs.HasAny(manifest.ConfigRefs(&ds)...) {
				skipped, err := skippedConfigs(ctx, client, &ds)
				if err != nil {
					return nil, err
				}
				restarted = append(restarted, awaitedRollout{
					NamespacedName:  types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name},
					onDelete:        ds.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType,
					needsLiveConfig: len(skipped) == 0 || refs.HasAny(skipped...),
				})
			}
		}
	}
	return restarted, nil
}

// skippedConfigs returns the ConfigMaps and Secrets of which a daemon set's current revision has earlier contents.
func skippedConfigs(ctx context.Context, client kubernetes.Interface, ds *appsv1.DaemonSet) (refs []manifest.Ref, err error) {
	live := revisionmeta.ParseContents(ds.Annotations[revisionmeta.AnnotationSkipped])
	if len(live) == 0 {
		return nil, nil
	}
	list, err := client.AppsV1().ControllerRevisions(ds.Namespace).List(ctx, metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(ds.Spec.Selector)})
	if err != nil {
		return nil, fmt.Errorf("cannot read the revisions of daemon set %q: %w", ds.Name, err)
	}
	var current appsv1.ControllerRevision
	for _, r := range list.Items {
		if metav1.IsControlledBy(&r, ds) && r.Revision > current.Revision {
			current = r
		}
	}
	inUse := revisionmeta.ContentsOf(&current)
	for entry, id := range live {
		if inUse[entry] != id {
			kind, name := revisionmeta.SourceOf(entry)
			refs = append(refs, manifest.Ref{Kind: kind, Namespace: ds.Namespace, Name: name})
		}
	}
	return refs, nil
}

// disableOpenAPI makes apply skip the OpenAPI documents, which take longer to load than the rest of the command. Validation needs them only
// to detect server-side validation, which every agent release has. Patches use the compiled-in types, which are equivalent for known
// fields.
func disableOpenAPI(o *apply.ApplyOptions, cmd *cobra.Command) {
	o.Validator = validation.NullSchema{}
	if !cmd.Flags().Changed("openapi-patch") {
		o.OpenAPIPatch = false
	}
}

func hasOnDeleteStrategy(applied *resource.Info) bool {
	object, ok := applied.Object.(*unstructured.Unstructured)
	if !ok {
		return false
	}
	strategy, _, _ := unstructured.NestedString(object.Object, "spec", "updateStrategy", "type")
	return strategy == string(appsv1.OnDeleteDaemonSetStrategyType)
}
