package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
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
		Short:                 "Explain the state of a DaemonSet on each host",
		Long: templates.LongDesc(`
			Explain the state of a DaemonSet on each host.

			The first line shows the progress of the rollout. If the rollout is stalled or waiting, the next line shows the command that
			continues it.

			The table lists the hosts in update order. For each host it shows whether the DaemonSet should run there and which label or
			taint decides that, the pod with its revision and state, and what the host is waiting for. A question mark means that the
			host has not reported yet, so the value is an estimate. The information comes from the host that picket is connected to.

			If hosts have an override (picket.io/overrides), the column OVERRIDE shows its number, and its name or selector.
			"labels changed" marks a pod that was created for other node labels.

			In a fleet of more than 40 hosts, hosts in the same state are grouped in one line. Use -o wide to list each host.`),
		Example: templates.Examples(`
			# Explain the rollout of the DaemonSet web
			picket why ds/web

			# List the hosts that are not up to date
			picket why web -o jsonpath='{range .hosts[?(@.current==false)]}{.host}{"\n"}{end}'`),
		ValidArgsFunction: completeDaemonSet(f),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, err := parseDaemonSetName(f, cmd, args)
			if err != nil {
				return err
			}
			wide := *output.OutputFormat == "wide"
			if output.OutputFlagSpecified() && !wide {
				answer, err := requestWhy(cmd.Context(), f, name, false)
				if err != nil {
					return suggestNamespace(cmd.Context(), f, name, err)
				}
				return printAs(output, json.RawMessage(answer), streams.Out)
			}
			why, err := fetchDiagnosedWhy(cmd.Context(), f, name)
			if err != nil {
				return suggestNamespace(cmd.Context(), f, name, err)
			}
			return printWhy(why, wide, time.Now(), escaping(streams.Out))
		},
	}
	addWideOutput(cmd, output)
	return cmd
}

// suggestNamespace adds to a NotFound error the other namespaces that have a DaemonSet of this name, if the user may list them.
func suggestNamespace(ctx context.Context, f cmdutil.Factory, name types.NamespacedName, err error) error {
	var status *apierrors.StatusError
	client, clientErr := f.KubernetesClientSet()
	if clientErr != nil || !errors.As(err, &status) || !apierrors.IsNotFound(status) {
		return err
	}
	sameName := fields.OneTermEqualSelector("metadata.name", name.Name).String()
	list, listErr := client.AppsV1().DaemonSets(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: sameName})
	if listErr != nil {
		return err
	}
	for _, ds := range list.Items[:min(len(list.Items), maxProblems)] {
		if ds.Namespace != name.Namespace {
			status.ErrStatus.Message += fmt.Sprintf("\nThe namespace %[1]s has a DaemonSet with this name. Run: picket why ds/%[2]s -n %[1]s", ds.Namespace, ds.Name)
		}
	}
	return status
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
		return name, cmdutil.UsageErrorf(cmd, "the name of exactly one DaemonSet is required")
	case !slices.Contains(daemonSetAliases, parts[0]):
		return name, cmdutil.UsageErrorf(cmd, "%s supports only DaemonSets, not %q", cmd.Name(), parts[0])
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

// requestWhy returns the response unchanged, so that fields that a newer agent adds can be printed too. With omitWell, it lacks the hosts
// that need no attention.
func requestWhy(ctx context.Context, f cmdutil.Factory, name types.NamespacedName, omitWell bool) ([]byte, error) {
	client, err := f.RESTClient()
	if err != nil {
		return nil, err
	}
	request := client.Get().AbsPath("/apis/picket.io/v1/namespaces", name.Namespace, "daemonsets", name.Name, "why")
	if omitWell {
		request.Param("omit", "well")
	}
	result := request.Do(ctx)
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
	return decodeWhy(requestWhy(ctx, f, name, false))
}

func decodeWhy(answer []byte, err error) (*daemonset.Why, error) {
	if err != nil {
		return nil, err
	}
	var why daemonset.Why
	if err := json.Unmarshal(answer, &why); err != nil {
		return nil, fmt.Errorf("cannot read the response of the host: %w", err)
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
