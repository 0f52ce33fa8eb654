package kubectlcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/sys/chans"
)

// maxCheckWait limits the wait for a check's first result. The door gives up sooner, unless new pods keep starting.
const maxCheckWait = 2 * wavecheck.FirstScrape

// promotion holds the arguments of picket rollout promote.
type promotion struct {
	factory     cmdutil.Factory
	kind, group string // kind is cli.TypeDaemonSet or cli.TypeJob
	name        types.NamespacedName
	all, yes    bool
	generation  int64
}

// NewPromoteCommand returns `picket rollout promote`.
func NewPromoteCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	p := &promotion{factory: f}
	cmd := &cobra.Command{
		Use:                   "promote (NAME | daemonset/NAME | job/NAME) [--all] [--generation=N] [--yes]",
		DisableFlagsInUseLine: true,
		Short:                 "Continue a DaemonSet's rollout with the next wave",
		Long: templates.LongDesc(`
			Continue the rollout of a DaemonSet, or a Job, with its next wave. Only admins can promote a Job.

			The annotation ` + protect.Waves + ` divides the hosts into waves: groups that are updated one after another.
			This command ends the current wave, regardless of ` + protect.WaveSoak + `. The next wave starts as soon as no
			host is updating. Hosts of the current wave that were not updated yet move to the last wave.

			If a host of the current wave or of an earlier wave is failing or unreachable, the command prints a warning. In a terminal,
			it then asks for confirmation. Without a terminal, a wave that has not passed its check needs --yes. If the pods are so
			new that the check has no result yet, the command waits for that result. It also prints how often the wave's pods were disrupted.

			If the last wave has already started, the command does nothing and exits with code 0.`),
		Example: templates.Examples(`
			# Continue after you have checked the canaries
			picket rollout promote daemonset/web

			# In a script, continue only if nobody has changed the DaemonSet since you applied it
			generation=$(picket apply -f web.yaml -o jsonpath='{.metadata.generation}')
			picket rollout promote daemonset/web --generation=$generation

			# Skip the remaining waves and update all other hosts
			picket rollout promote daemonset/web --all

			# Run the Job kernel on the hosts of its next wave
			picket rollout promote job/kernel`),
		ValidArgsFunction: cli.CompleteWorkload(f),
		RunE: func(cmd *cobra.Command, args []string) error {
			kind, name, err := cli.ParseWorkloadName(f, cmd, args)
			if err != nil {
				return err
			}
			p.name, p.kind, p.group = name, cli.TypeDaemonSet, appsv1.GroupName
			if kind == cli.TypeJob {
				p.kind, p.group = cli.TypeJob, batchv1.GroupName
			}
			return p.run(cmd.Context(), streams)
		},
	}
	cmd.Flags().BoolVar(&p.all, "all", false, "If true, skip to the last wave of this revision.")
	cmd.Flags().Int64Var(&p.generation, "generation", 0, "Promote only if the object has this metadata.generation. 0 accepts any generation.")
	cmd.Flags().BoolVarP(&p.yes, "yes", "y", false, "If true, do not ask for confirmation after a warning.")
	return cmd
}

func (p *promotion) run(ctx context.Context, streams genericiooptions.IOStreams) error {
	state, err := p.awaitCheck(ctx, streams.ErrOut)
	if err != nil && !apierrors.IsNotFound(err) { // the promotion reports a missing object
		state.warning = "cannot check the state of the current wave: " + err.Error()
	}
	if state.disruptions != "" {
		fmt.Fprintln(streams.ErrOut, "Disrupted in this wave: "+cli.EscapeControls(state.disruptions))
	}
	if state.warning != "" {
		fmt.Fprintln(streams.ErrOut, "Warning: "+cli.EscapeControls(state.warning))
		if !p.yes && !cli.IsInteractive(streams) && state.unchecked {
			return p.notPromoted("the wave has not passed its check; to promote it anyway, add --yes")
		}
		if !p.yes && cli.IsInteractive(streams) {
			if !cli.AskYesNo(streams, "Promote anyway?") {
				return p.notPromoted("the promotion was not confirmed")
			}
			p.generation = cmp.Or(p.generation, state.generation) // the answer does not cover a change that was made meanwhile
		}
	}
	done, err := p.promoteWave(ctx)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(streams.Out, "%s.%s/%s %s\n", p.kind, p.group, p.name.Name, done)
	return err
}

// awaitCheck returns the state once the check has had the time for its first result, because a script promotes as soon as the pods are available.
func (p *promotion) awaitCheck(ctx context.Context, out io.Writer) (waveState, error) {
	state, err := p.fetchState(ctx)
	if !state.early || p.yes {
		return state, err
	}
	fmt.Fprintln(out, "Waiting for the first result of the wave's check...")
	for deadline := time.Now().Add(maxCheckWait); state.early && time.Now().Before(deadline); {
		if !chans.Sleep(ctx, time.Second) {
			return state, ctx.Err()
		}
		state, err = p.fetchState(ctx)
	}
	state.unchecked = state.unchecked || err != nil
	return state, err
}

func (p *promotion) notPromoted(reason string) error {
	return fmt.Errorf("%ss.%s %q is not promoted: %s", p.kind, p.group, p.name.Name, reason)
}

// waveState is what a promotion needs to know about a DaemonSet or Job.
type waveState struct {
	warning     string // why a promotion is risky, or ""
	generation  int64
	inLastWave  bool
	unchecked   bool   // the wave has not passed its check
	early       bool   // the check expects its first result soon
	disruptions string // those of the current wave's hosts, or ""
}

func (p *promotion) fetchState(ctx context.Context) (waveState, error) {
	details := func(warning, kind string) string {
		if warning == "" {
			return ""
		}
		return warning + " (details: picket why " + kind + "/" + p.name.Name + report.NamespaceFlag(p.name.Namespace) + ")"
	}
	if p.kind == cli.TypeJob {
		client, err := p.factory.KubernetesClientSet()
		if err != nil {
			return waveState{}, err
		}
		r, err := cli.FetchJobReport(ctx, client, p.name)
		if err != nil {
			return waveState{}, err
		}
		return waveState{
			warning: details(jobPromotionWarning(r), cli.TypeJob), generation: r.Generation, inLastWave: inLastWave(r.Waves) && r.State != reasons.Failed,
		}, nil
	}
	why, err := cli.FetchWhy(ctx, p.factory, p.name)
	if err != nil {
		return waveState{}, err
	}
	state := waveState{warning: details(daemonset.PromotionWarning(why), "ds"), generation: why.Generation, inLastWave: inLastWave(why.Waves)}
	state.disruptions = describeDisruptions(why)
	if why.Check != nil {
		stuck := slices.ContainsFunc(why.Waves, func(w whyinfo.Wave) bool { return w.State == whyinfo.WaveStuck })
		state.unchecked, state.early = stuck || why.Check.Outcome != wavecheck.Passed, why.Check.Early && !stuck
	}
	return state, nil
}

// describeDisruptions lists the hosts of the current wave whose new pod was disrupted, with the count for picket.io/max-restarts.
func describeDisruptions(why *whyinfo.Why) string {
	wave := 1 + slices.IndexFunc(why.Waves, func(w whyinfo.Wave) bool { return w.State != whyinfo.WaveDone })
	failedRuns := map[string]int{}
	for _, r := range cmp.Or(why.Check, &wavecheck.Round{}).Hosts {
		failedRuns[r.Host] = r.FailedRuns
	}
	var hosts []string
	for _, h := range why.Hosts {
		r := wavecheck.Result{Disruptions: h.Disruptions + failedRuns[h.Host], FailedRuns: failedRuns[h.Host]}
		if h.Wave == wave && h.Current && r.Disruptions > 0 {
			hosts = append(hosts, h.Host+" ("+r.DescribeDisruptions()+")")
		}
	}
	return daemonset.Named(hosts)
}

// jobPromotionWarning names the hosts of the started waves that have failed or are unreachable.
func jobPromotionWarning(r *job.Report) string {
	var hosts []string
	for _, h := range r.Hosts {
		started := h.Wave > 0 && h.Wave <= len(r.Waves) && r.Waves[h.Wave-1].State != whyinfo.WaveWaiting
		if started && (h.Unreachable || h.State.IsFailure()) {
			hosts = append(hosts, h.Node)
		}
	}
	if len(hosts) == 0 || r.Finished != nil || inLastWave(r.Waves) {
		return ""
	}
	return "hosts of the current wave or of earlier waves have failed or are unreachable: " + daemonset.Named(hosts)
}

// promoteWave ends the open wave, or all waves but the last, and returns a description of the result.
func (p *promotion) promoteWave(ctx context.Context) (string, error) {
	client, err := p.factory.RESTClient()
	if err != nil {
		return "", err
	}
	message, err := cli.Promote(ctx, client, p.kind, p.name, p.all, p.generation)
	if apierrors.IsConflict(err) {
		_, reason, _ := strings.Cut(err.Error(), fmt.Sprintf("%q: ", p.name.Name))
		other := apierrors.HasStatusCause(err, metav1.CauseTypeFieldValueInvalid) // it has another generation
		if state, stateErr := p.fetchState(ctx); !other && stateErr == nil && state.inLastWave {
			return "skipped promotion (" + reason + ")", nil
		}
		return "", p.notPromoted(reason)
	}
	if err != nil {
		return "", err
	}
	return "promoted: " + message, nil
}

// inLastWave reports whether all waves but the last are done.
func inLastWave(waves []whyinfo.Wave) bool {
	return len(waves) > 0 && !slices.ContainsFunc(waves[:len(waves)-1], func(w whyinfo.Wave) bool { return w.State != whyinfo.WaveDone })
}
