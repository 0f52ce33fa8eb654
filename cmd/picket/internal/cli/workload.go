package cli

import (
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/types"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/completion"
)

// The types of objects that run on many hosts.
const (
	TypeDaemonSet = "daemonset"
	TypeJob       = "job"
)

// WorkloadTypes has the type for each way to write it.
var WorkloadTypes = map[string]string{
	"ds": TypeDaemonSet, "daemonset": TypeDaemonSet, "daemonsets": TypeDaemonSet, "daemonset.apps": TypeDaemonSet, "daemonsets.apps": TypeDaemonSet,
	"job": TypeJob, "jobs": TypeJob, "job.batch": TypeJob, "jobs.batch": TypeJob,
}

// ParseWorkloadName parses "web", "ds/web", "ds web" or "job/kernel", and adds the namespace that the flags select. kind is "" for a name
// without a type.
func ParseWorkloadName(f cmdutil.Factory, cmd *cobra.Command, args []string) (kind string, name types.NamespacedName, err error) {
	parts := args
	if len(args) == 1 {
		parts = strings.Split(args[0], "/")
	}
	switch {
	case len(parts) == 1 && parts[0] != "" && WorkloadTypes[parts[0]] != TypeDaemonSet: // as in earlier releases, "job" is a name
	case len(parts) != 2 || parts[1] == "" || strings.Contains(parts[0]+parts[1], "/"):
		return "", name, cmdutil.UsageErrorf(cmd, "the name of exactly one DaemonSet or Job is required")
	case WorkloadTypes[parts[0]] == "":
		return "", name, cmdutil.UsageErrorf(cmd, "%s supports only DaemonSets and Jobs, not %q", cmd.Name(), parts[0])
	default:
		kind = WorkloadTypes[parts[0]]
	}
	name.Name = parts[len(parts)-1]
	name.Namespace, _, err = f.ToRawKubeConfigLoader().Namespace()
	return kind, name, err
}

// ParseDaemonSetName is ParseWorkloadName for a command that does not support Jobs.
func ParseDaemonSetName(f cmdutil.Factory, cmd *cobra.Command, args []string) (types.NamespacedName, error) {
	parts := strings.Split(strings.Join(args, "/"), "/")
	if len(args) == 0 || (len(parts) > 1 && WorkloadTypes[parts[0]] != TypeDaemonSet) {
		return types.NamespacedName{}, cmdutil.UsageErrorf(cmd, "expected one DaemonSet, such as ds/web")
	}
	_, name, err := ParseWorkloadName(f, cmd, args)
	return name, err
}

// CompleteWorkload completes "we", "ds/we" and "job/ke".
func CompleteWorkload(f cmdutil.Factory) cobra.CompletionFunc {
	return func(_ *cobra.Command, args []string, toComplete string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		alias, name, typed := strings.Cut(toComplete, "/")
		if !typed {
			return completion.CompGetResource(f, TypeDaemonSet, toComplete), cobra.ShellCompDirectiveNoFileComp
		}
		var names []string
		if kind := WorkloadTypes[alias]; kind != "" {
			for _, n := range completion.CompGetResource(f, kind, name) {
				names = append(names, alias+"/"+n)
			}
		}
		return names, cobra.ShellCompDirectiveNoFileComp
	}
}
