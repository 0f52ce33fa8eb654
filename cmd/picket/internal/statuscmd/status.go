// Package statuscmd has the commands that explain the state of a fleet: status, why and support-bundle.
package statuscmd

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/prune"
)

// NewStatusCommand returns `picket status`.
func NewStatusCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	output := genericclioptions.NewPrintFlags("")
	cmd := &cobra.Command{
		Use:                   "status",
		DisableFlagsInUseLine: true,
		Short:                 "Show the health of the fleet and list its problems",
		Long: templates.LongDesc(`
			Show the health of the fleet and list its problems.

			The output counts the hosts, and lists the DaemonSets and unfinished Jobs of all namespaces unless you pass --namespace. Then
			it lists each problem with the affected hosts, the cause, and a command that fixes the problem or shows details. The
			information comes from the host that picket is connected to.

			The exit code is 0 if every host is ready and can read its manifests, every DaemonSet is available and up to date on all its
			hosts, no pod fails repeatedly, and no Job has failed, has missed hosts, or waits for a host. Otherwise, or if the
			agent does not respond, the exit code is 1. A failed Job remains a problem until you delete it.

			The following do not affect the exit code:

			* a rollout that is paused, or waits for you to delete pods (OnDelete)
			* a cordoned host
			* a Job that is running, is suspended or awaits a promotion, and picket each while it runs
			* a host that a Job reboots, until the host has to be back
			* a DaemonSet that matches no host
			* an image that only one host has and no registry provides
			* a pod that was created for other node labels (see picket.io/overrides and picket.io/from-node)
			* objects that were removed from the manifests directory (a door lists them; see picket prune)`),
		Example: templates.Examples(`
			# Check the fleet
			picket status

			# Wait until the fleet is healthy
			until picket status >/dev/null; do sleep 1; done

			# Refresh the status every two seconds
			watch picket status

			# List the reason and the hosts of each problem
			picket status -o jsonpath='{range .problems[*]}{.reason}{"\t"}{.hosts}{"\n"}{end}'`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			status, err := fetchStatus(cmd.Context(), f, output.OutputFlagSpecified())
			if err != nil {
				return err
			}
			err = cli.PrintResult(output, status, streams.Out, func(out io.Writer) error { return printStatus(status, out) })
			if err == nil && !status.OK {
				err = cmdutil.ErrExit
			}
			return err
		},
	}
	cli.AddOutput(cmd, output)
	return cmd
}

// MaxWhyRequests limits the daemon sets whose hosts are examined: with 5,000 hosts a response has a megabyte. The remaining daemon sets are
// judged by their conditions.
const MaxWhyRequests = 10

// maxBriefHosts limits the hosts in the further, brief answers. In a small fleet, that covers all daemon sets.
const maxBriefHosts = 10_000

// fetchImagesAtRisk returns the images at risk, or nil after an error. It skips the request unless a daemon set may have such images,
// because the agent may wait several seconds for a registry and for other hosts.
func fetchImagesAtRisk(ctx context.Context, f cmdutil.Factory, sets []appsv1.DaemonSet) (list []whyinfo.FleetImage) {
	if !slices.ContainsFunc(sets, func(ds appsv1.DaemonSet) bool { return daemonset.HasOneOfSeveral(ds.Status) }) {
		return nil
	}
	client, err := f.RESTClient()
	if err == nil {
		list, err = cli.FetchImagesAtRisk(ctx, client)
	}
	if err != nil {
		return nil
	}
	return list
}

// fetchStatus makes five requests if there are no problems, and a few more for each daemon set that has one or depends on node labels.
// forPrograms adds the fields that the text does not show.
func fetchStatus(ctx context.Context, f cmdutil.Factory, forPrograms bool) (*report.Status, error) {
	namespace, given, err := f.ToRawKubeConfigLoader().Namespace()
	if err != nil {
		return nil, err
	}
	if !given {
		namespace = metav1.NamespaceAll
	}
	client, err := f.KubernetesClientSet()
	if err != nil {
		return nil, err
	}
	nodes, err := cli.ListNodes(ctx, f)
	if err != nil {
		return nil, err
	}
	sets, err := client.AppsV1().DaemonSets(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	if given && len(sets.Items) == 0 { // an empty namespace has no problems, but its name may be misspelt
		if _, err := client.CoreV1().Namespaces().Get(ctx, namespace, metav1.GetOptions{}); err != nil {
			return nil, err
		}
	}
	info := cli.FetchFleetInfo(ctx, f)
	in := report.Input{Fleet: info.Name, Host: info.Host, Nodes: nodes}
	in.Level, err = cli.FetchLevel(ctx, f)
	if err != nil {
		return nil, err
	}
	jobs, err := client.BatchV1().Jobs(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	in.Jobs = jobs.Items
	if !given {
		in.Prune = fetchPrunable(ctx, f)
	}
	in.ImagesAtRisk = fetchImagesAtRisk(ctx, f, sets.Items)
	in.DaemonSets, err = examineDaemonSets(ctx, f, sets.Items, nodes)
	if err != nil {
		return nil, err
	}
	for _, ds := range in.DaemonSets {
		if ds.Why != nil {
			report.MarkSlowStarts(ds.Why, time.Now())
		}
	}
	status := report.Build(in)
	if status.HasNotJoined() {
		status.Formats, status.Doors = nil, nil // they would describe this host alone and not its fleet
	}
	status.DiagnoseProblems(cli.PodReader{Client: client})
	if forPrograms {
		status.Conclude(ctx, in.DaemonSets, evidence{cli.PodReader{Client: client}, f}, time.Now())
	}
	return status, nil
}

// examineDaemonSets adds the state of their hosts to the first daemon sets that are unsettled or have no hosts. For other daemon sets
// that depend on node labels or have misscheduled pods, it requests only the hosts that need attention. It does the same while a host
// reboots, because the conditions of a daemon set do not show whether the reboot explains its missing pods.
func examineDaemonSets(ctx context.Context, f cmdutil.Factory, sets []appsv1.DaemonSet, nodes []corev1.Node) ([]report.DaemonSet, error) {
	rebooting := slices.ContainsFunc(nodes, func(n corev1.Node) bool { return report.IsRebooting(&n) })
	examined := make([]report.DaemonSet, len(sets))
	unsettled, unplaced := MaxWhyRequests, MaxWhyRequests // separate budgets, so that notes do not crowd out problems
	brief := maxBriefHosts / max(1, len(nodes))
	for i := range sets {
		ds, budget := &sets[i], &unsettled
		examined[i].DaemonSet = ds
		if report.HasNoHosts(ds) {
			budget = &unplaced
		}
		var err error
		switch name := (types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}); {
		case (!report.IsSettled(ds) || report.HasNoHosts(ds)) && *budget > 0:
			*budget--
			examined[i].Why, err = cli.FetchWhy(ctx, f, name)
		case report.DependsOnLabels(ds), report.HasMisscheduled(ds), (rebooting || brief > 0) && !report.IsSettled(ds):
			brief--
			examined[i].Why, err = cli.DecodeWhy(cli.RequestWhy(ctx, f, name, true))
		}
		if err != nil && !apierrors.IsNotFound(err) { // if it was deleted after the list, its conditions still count
			return nil, err
		}
	}
	return examined, nil
}

// fetchPrunable returns what `picket prune` would do. It returns nil after an error, as from a plain host, because a note must not fail
// `picket status`.
func fetchPrunable(ctx context.Context, f cmdutil.Factory) *prune.Result {
	result, err := cli.RequestPrune(ctx, f, prune.Request{DryRun: true})
	if err != nil {
		return nil
	}
	return result
}
