package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/kubernetes"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/completion"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/internal/report"
)

func newWhyCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	output := genericclioptions.NewPrintFlags("")
	cmd := &cobra.Command{
		Use:                   "why (NAME | daemonset/NAME)",
		DisableFlagsInUseLine: true,
		Short:                 "Show what each host does about a daemon set, and why",
		Long: templates.LongDesc(`
			Show what each host does about a daemon set, and why.

			The first line says how far its rollout has come, the second which command would move on one that does not move. Then comes
			every host of the fleet, in the order of their turns: whether the daemon set is placed on it and by which label or taint, its
			pod and the pod's revision, how the pod is, and whom it waits for. A question mark is a guess: that host has not told yet. All
			of it is as the host knows it that the command talks to.

			In a fleet of more than 40 hosts those that do the same are counted, and the first few named. With -o wide each has its line.`),
		Example: templates.Examples(`
			# Why is the rollout of web where it is?
			picket why ds/web

			# The hosts that are not up to date
			picket why web -o jsonpath='{range .hosts[?(@.current==false)]}{.host}{"\n"}{end}'`),
		ValidArgsFunction: completeDaemonSet(f),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, err := parseDaemonSetName(f, cmd, args)
			if err != nil {
				return err
			}
			wide := *output.OutputFormat == "wide"
			if output.OutputFlagSpecified() && !wide {
				answer, err := fetchRawWhy(cmd.Context(), f, name)
				if err != nil {
					return err
				}
				return printAs(output, json.RawMessage(answer), streams.Out)
			}
			why, err := fetchDiagnosedWhy(cmd.Context(), f, name)
			if err != nil {
				return err
			}
			return printWhy(why, wide, time.Now(), escapingWriter{streams.Out})
		},
	}
	addWideOutput(cmd, output)
	return cmd
}

// daemonSetAliases are the ways to write the type of a DaemonSet.
var daemonSetAliases = []string{"ds", "daemonset", "daemonsets", "daemonset.apps", "daemonsets.apps"}

// parseDaemonSetName parses "web", "ds/web" or "ds web", and adds the namespace that the flags select.
func parseDaemonSetName(f cmdutil.Factory, cmd *cobra.Command, args []string) (name types.NamespacedName, err error) {
	parts := args
	if len(args) == 1 {
		parts = strings.Split(args[0], "/")
	}
	switch {
	case len(parts) == 1 && parts[0] != "" && !slices.Contains(daemonSetAliases, parts[0]):
	case len(parts) != 2 || parts[1] == "" || strings.Contains(parts[1], "/"):
		return name, cmdutil.UsageErrorf(cmd, "the name of one daemon set is needed")
	case !slices.Contains(daemonSetAliases, parts[0]):
		return name, cmdutil.UsageErrorf(cmd, "only daemon sets are rolled out, there is no %s of %q", cmd.Name(), parts[0])
	}
	name.Name = parts[len(parts)-1]
	name.Namespace, _, err = f.ToRawKubeConfigLoader().Namespace()
	return name, err
}

// completeDaemonSet completes "we" and "ds/we".
func completeDaemonSet(f cmdutil.Factory) cobra.CompletionFunc {
	return func(_ *cobra.Command, args []string, toComplete string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		kind, name, typed := strings.Cut(toComplete, "/")
		if !typed {
			return completion.CompGetResource(f, "daemonset", toComplete), cobra.ShellCompDirectiveNoFileComp
		}
		var names []string
		if slices.Contains(daemonSetAliases, kind) {
			for _, n := range completion.CompGetResource(f, "daemonset", name) {
				names = append(names, kind+"/"+n)
			}
		}
		return names, cobra.ShellCompDirectiveNoFileComp
	}
}

// fetchRawWhy returns the response unchanged, so that fields that a newer agent adds can be printed too.
func fetchRawWhy(ctx context.Context, f cmdutil.Factory, name types.NamespacedName) ([]byte, error) {
	client, err := f.RESTClient()
	if err != nil {
		return nil, err
	}
	result := client.Get().AbsPath("/apis/picket.io/v1/namespaces", name.Namespace, "daemonsets", name.Name, "why").Do(ctx)
	if err := result.Error(); err != nil {
		return nil, err
	}
	return result.Raw()
}

// fetchDiagnosedWhy is fetchWhy with the full reasons of failing pods. Hosts send each other only the first few bytes of a reason.
func fetchDiagnosedWhy(ctx context.Context, f cmdutil.Factory, name types.NamespacedName) (*daemonset.Why, error) {
	client, err := f.KubernetesClientSet()
	if err != nil {
		return nil, err
	}
	why, err := fetchWhy(ctx, f, name)
	if err == nil {
		report.DiagnoseHosts(podReader{client}, why)
	}
	return why, err
}

func fetchWhy(ctx context.Context, f cmdutil.Factory, name types.NamespacedName) (*daemonset.Why, error) {
	answer, err := fetchRawWhy(ctx, f, name)
	if err != nil {
		return nil, err
	}
	var why daemonset.Why
	if err := json.Unmarshal(answer, &why); err != nil {
		return nil, fmt.Errorf("cannot read the answer: %w", err)
	}
	return &why, nil
}

// podReader implements report.Pods.
type podReader struct{ client kubernetes.Interface }

func (r podReader) Pod(ctx context.Context, namespace, name string) (*corev1.Pod, error) {
	return r.client.CoreV1().Pods(namespace).Get(ctx, name, metav1.GetOptions{})
}

func (r podReader) Log(ctx context.Context, pod *corev1.Pod, options corev1.PodLogOptions) ([]byte, error) {
	result := r.client.CoreV1().Pods(pod.Namespace).GetLogs(pod.Name, &options).Do(ctx)
	if err := result.Error(); err != nil {
		return nil, err
	}
	return result.Raw()
}
