// Package kubectlcmd extends kubectl's commands apply, delete, diff, get, rollout and wait.
package kubectlcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/resource"
	"k8s.io/client-go/kubernetes"
	"k8s.io/kubectl/pkg/cmd/apply"
	"k8s.io/kubectl/pkg/cmd/rollout"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/polymorphichelpers"
	"k8s.io/kubectl/pkg/util/templates"
	"k8s.io/kubectl/pkg/validation"

	"github.com/picketd/picket/cmd/picket/internal/checkcmd"
	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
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
		if err = o.Run(); err != nil {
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

// followApplied prints advice about the applied Jobs and, with --wait, waits for them and for the rollouts.
func followApplied(cmd *cobra.Command, f cmdutil.Factory, streams genericiooptions.IOStreams, applied []*resource.Info) (err error) {
	waits, timeout := cmdutil.GetFlagBool(cmd, "wait"), cmdutil.GetFlagDuration(cmd, "timeout")
	for _, info := range applied {
		j := jobOf(info)
		if j != nil {
			fmt.Fprint(streams.ErrOut, adviseOnJob(j, waits))
		}
		switch {
		case !waits:
		case j != nil:
			err = awaitAppliedJob(cmd.Context(), f, streams.ErrOut, j, timeout)
		case info.Mapping.GroupVersionKind.Kind == manifest.KindDaemonSet:
			err = awaitRollout(f, streams, awaitedRollout{types.NamespacedName{Namespace: info.Namespace, Name: info.Name}, hasOnDeleteStrategy(info), true}, timeout)
		}
		if err != nil {
			return err
		}
	}
	if !waits {
		return nil
	}
	restarted, err := restartedBy(cmd.Context(), f, applied)
	for _, ds := range restarted {
		if err := awaitRollout(f, streams, ds, timeout); err != nil {
			return err
		}
	}
	return err
}

// awaitedRollout is a daemon set that apply waits for.
type awaitedRollout struct {
	types.NamespacedName
	onDelete bool
	// needsLiveConfig makes earlier contents of a ConfigMap an error. It is false if these have nothing to do with the applied objects.
	needsLiveConfig bool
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

// awaitRollout runs rollout status without its output, except for the message that the next wave needs a promotion. It adds why pods fail,
// and warns if no host runs the daemon set.
func awaitRollout(f cmdutil.Factory, streams genericiooptions.IOStreams, applied awaitedRollout, timeout time.Duration) error {
	if applied.onDelete {
		fmt.Fprintf(streams.ErrOut, "Warning: not waiting for daemon set %q: its update strategy is OnDelete, so its pods are replaced only when you delete them\n", applied.Name)
		return nil
	}
	o := rollout.NewRolloutStatusOptions(genericiooptions.IOStreams{In: streams.In, Out: io.Discard, ErrOut: streams.ErrOut})
	if err := o.Complete(f, []string{"daemonsets.apps/" + applied.Name}); err != nil {
		return err
	}
	o.Namespace, o.Timeout = applied.Namespace, timeout
	viewerOf, viewer := o.StatusViewerFn, (*progressViewer)(nil)
	o.StatusViewerFn = func(mapping *meta.RESTMapping) (polymorphichelpers.StatusViewer, error) {
		created, err := viewerOf(mapping)
		viewer, _ = created.(*progressViewer)
		if viewer != nil {
			viewer.skipsAway = true
			viewer.setTimeout(timeout)
			viewer.logProgress()
		}
		return created, err
	}
	err := o.Run()
	if viewer == nil {
		return err
	}
	switch p, outdated := report.OutdatedConfig(&viewer.lastObserved); {
	case !outdated:
	case err != nil:
		err = fmt.Errorf("%w\n%s", err, p.Message)
	case applied.needsLiveConfig:
		return fmt.Errorf("daemon set %q: %s\n    %s", applied.Name, p.Message, p.Command)
	default:
		fmt.Fprintf(cli.Escaping(streams.ErrOut), "Warning: daemon set %q: %s\n", applied.Name, p.Message)
	}
	fmt.Fprint(streams.ErrOut, cli.EscapeControls(viewer.heldMessage))
	if err == nil {
		warnOfUncleanStops(f, applied.NamespacedName, streams.ErrOut)
	}
	if err == nil && !report.HasNoHosts(&viewer.lastObserved) && report.ConditionOf(&viewer.lastObserved, daemonset.ConditionUnstable).Type == "" {
		return nil
	}
	why, whyErr := cli.FetchWhy(context.Background(), f, applied.NamespacedName)
	if whyErr != nil {
		return cmp.Or(err, whyErr)
	}
	switch {
	case err == nil:
		fmt.Fprintf(cli.Escaping(streams.ErrOut), "Warning: daemon set %q: %s%s\n", why.Name, why.Rollout.Message, rolloutDetails(viewer.pods, why, &viewer.shown))
		return nil
	case wait.Interrupted(err): // kubectl gives no reason
		err = fmt.Errorf("%w; picket why ds/%s%s: %s", err, why.Name, report.NamespaceFlag(why.Namespace), why.Rollout.Message)
	}
	if why.Failure != nil && report.ConditionOf(&viewer.lastObserved, failure.ConditionFailed).Type == "" {
		err = fmt.Errorf("%w\nCause: %s", err, why.Failure) // a halt is published before a door has stored its cause
	}
	log := cli.DescribeFailureLog(context.Background(), f, why)
	if why.Failure == nil && viewer.shown.has(anomalyKey) { // the log is the comparison of a hold
		log = ""
	}
	limit := report.DescribeRestartLimit(&viewer.lastObserved, why.Failure, log)
	return fmt.Errorf("%w%s%s%s", err, log, rolloutDetails(viewer.pods, why, &viewer.shown), limit)
}

// warnOfUncleanStops prints a warning if old pods have crashed or were killed while they stopped. That never fails an update.
func warnOfUncleanStops(f cmdutil.Factory, name types.NamespacedName, out io.Writer) {
	why, err := cli.DecodeWhy(cli.RequestWhy(context.Background(), f, name, true))
	if err != nil {
		return // the update has succeeded, and picket why shows the same
	}
	if message, command := report.DescribeUncleanStops(why); message != "" {
		fmt.Fprintf(cli.Escaping(out), "Warning: daemon set %q: %s:\n    %s\n", name.Name, message, command)
	}
}

// rolloutDetails returns further lines: one for each cause that the wait has not shown yet, or the next command if no host runs the daemon
// set or an anomaly holds it.
func rolloutDetails(pods report.Pods, why *whyinfo.Why, s *shown) (lines string) {
	awaitsDecision := why.Failure == nil && why.Rollout.Command != "" && report.IsHeldByAnomaly(why)
	if why.Rollout.State == reasons.NoHosts || awaitsDecision {
		return "\n    " + why.Rollout.Command
	}
	for _, line := range s.newCauses(pods, why, report.HasDiagnosis) {
		lines += "\n" + line
	}
	return lines
}

func hasOnDeleteStrategy(applied *resource.Info) bool {
	object, ok := applied.Object.(*unstructured.Unstructured)
	if !ok {
		return false
	}
	strategy, _, _ := unstructured.NestedString(object.Object, "spec", "updateStrategy", "type")
	return strategy == string(appsv1.OnDeleteDaemonSetStrategyType)
}
