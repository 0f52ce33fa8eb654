package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/printers"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/internal/report"
)

func newPromoteCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	all, yes, generation := false, false, int64(0)
	cmd := &cobra.Command{
		Use:                   "promote (NAME | daemonset/NAME) [--all] [--generation=N] [--yes]",
		DisableFlagsInUseLine: true,
		Short:                 "Continue a DaemonSet's rollout with the next wave",
		Long: templates.LongDesc(`
			Continue the rollout of a DaemonSet with its next wave.

			The annotation ` + daemonset.AnnotationWaves + ` divides the hosts into waves: groups that are updated one after another.
			This command ends the current wave, regardless of ` + daemonset.AnnotationWaveSoak + `. The next wave starts as soon as no
			host is updating. Hosts of the current wave that were not updated yet move to the last wave.

			If a host of the current wave or of an earlier wave is failing or unreachable, the command prints a warning. In a terminal,
			it then asks for confirmation.

			If the last wave has already started, the command does nothing and exits with code 0.`),
		Example: templates.Examples(`
			# Continue after you have checked the canaries
			picket rollout promote daemonset/web

			# In a script, continue only if nobody has changed the DaemonSet since you applied it
			generation=$(picket apply -f web.yaml -o jsonpath='{.metadata.generation}')
			picket rollout promote daemonset/web --generation=$generation

			# Skip the remaining waves and update all other hosts
			picket rollout promote daemonset/web --all`),
		ValidArgsFunction: completeWorkload(f),
		RunE: func(cmd *cobra.Command, args []string) error {
			_, name, err := parseWorkloadName(f, cmd, args)
			if err != nil {
				return err
			}
			if warning, checked := promotionWarning(cmd.Context(), f, name); warning != "" {
				fmt.Fprintln(streams.ErrOut, "Warning: "+escapeControls(warning))
				if !yes && isInteractive(streams) {
					if !confirmPromotion(streams) {
						return fmt.Errorf("daemonsets.apps %q is not promoted: the promotion was not confirmed", name.Name)
					}
					generation = cmp.Or(generation, checked) // the answer does not cover a change that was made meanwhile
				}
			}
			done, err := promoteWave(cmd.Context(), f, name, all, generation)
			if err != nil {
				return err
			}
			_, err = fmt.Fprintf(streams.Out, "daemonset.apps/%s %s\n", name.Name, done)
			return err
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "If true, skip to the last wave of this revision.")
	cmd.Flags().Int64Var(&generation, "generation", 0, "Promote only if the DaemonSet has this metadata.generation. 0 accepts any generation.")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "If true, do not ask for confirmation after a warning.")
	return cmd
}

// promotionWarning returns why a promotion is risky, or "", and the generation that was checked.
func promotionWarning(ctx context.Context, f cmdutil.Factory, name types.NamespacedName) (warning string, generation int64) {
	why, err := fetchWhy(ctx, f, name)
	switch {
	case apierrors.IsNotFound(err):
		return "", 0 // the promotion reports that
	case err != nil:
		return "cannot check the state of the current wave: " + err.Error(), 0
	}
	if warning = why.PromotionWarning(); warning == "" {
		return "", 0
	}
	return warning + " (details: picket why ds/" + name.Name + report.NamespaceFlag(name.Namespace) + ")", why.Generation
}

// isInteractive reports whether a user can see a question and answer it.
func isInteractive(streams genericiooptions.IOStreams) bool {
	return printers.IsTerminal(streams.In) && printers.IsTerminal(streams.ErrOut)
}

// confirmPromotion prompts the user. The default is no.
func confirmPromotion(streams genericiooptions.IOStreams) bool {
	fmt.Fprint(streams.ErrOut, "Promote anyway? [y/N] ")
	answer, _ := bufio.NewReader(streams.In).ReadString('\n')
	answer = strings.ToLower(strings.TrimSpace(answer))
	return answer == "y" || answer == "yes"
}

// promoteWave ends the open wave, or all waves but the last, and returns a description of the result.
func promoteWave(ctx context.Context, f cmdutil.Factory, name types.NamespacedName, all bool, generation int64) (string, error) {
	client, err := f.RESTClient()
	if err != nil {
		return "", err
	}
	request := client.Post().AbsPath("/apis/picket.io/v1/namespaces", name.Namespace, "daemonsets", name.Name, "promote")
	if all {
		request = request.Param("all", "true")
	}
	if generation != 0 {
		request = request.Param("generation", strconv.FormatInt(generation, 10))
	}
	result := request.Do(ctx)
	err = result.Error()
	if apierrors.IsConflict(err) {
		_, reason, _ := strings.Cut(err.Error(), fmt.Sprintf("%q: ", name.Name))
		other := apierrors.HasStatusCause(err, metav1.CauseTypeFieldValueInvalid) // it has another generation
		if why, whyErr := fetchWhy(ctx, f, name); !other && whyErr == nil && inLastWave(why.Waves) {
			return "skipped promotion (" + reason + ")", nil
		}
		return "", fmt.Errorf("daemonsets.apps %q is not promoted: %s", name.Name, reason)
	}
	if err != nil {
		return "", err
	}
	answer, _ := result.Raw() // its error was checked above
	var status metav1.Status
	if err := json.Unmarshal(answer, &status); err != nil {
		return "", fmt.Errorf("cannot read the response of the host: %w", err)
	}
	return "promoted: " + status.Message, nil
}

// inLastWave reports whether all waves but the last are done.
func inLastWave(waves []daemonset.WhyWave) bool {
	return len(waves) > 0 && !slices.ContainsFunc(waves[:len(waves)-1], func(w daemonset.WhyWave) bool { return w.State != daemonset.WaveDone })
}
