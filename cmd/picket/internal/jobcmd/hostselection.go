package jobcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
	"k8s.io/client-go/kubernetes"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// hostSelection is a user's choice of hosts: by name, by label, or all.
type hostSelection struct {
	selector string
	all      bool

	names        []string // sorted
	requirements labels.Requirements
}

func (s *hostSelection) addFlags(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&s.selector, "selector", "l", "", "Select the hosts by their labels, for example rack=a or 'zone in (a,b)'.")
	cmd.Flags().BoolVar(&s.all, "all", false, "If true, select all hosts.")
	_ = cmd.RegisterFlagCompletionFunc("selector", cobra.NoFileCompletions) // fails only for an unknown flag
}

// parse checks the flags and the names in the arguments. An unset variable in a script must not select all hosts.
func (s *hostSelection) parse(cmd *cobra.Command, args []string) error {
	byName, byLabel := len(args) > 0, cmd.Flags().Changed("selector")
	switch {
	case !byName && !byLabel && !s.all:
		return cmdutil.UsageErrorf(cmd, "select the hosts by name, with -l SELECTOR, or with --all")
	case byName && byLabel, s.all && (byName || byLabel):
		return cmdutil.UsageErrorf(cmd, "use only one of host names, -l and --all")
	}
	for _, arg := range args {
		if name, ok := cli.NodeArgument([]string{arg}); ok {
			arg = name
		}
		if arg == "" {
			return cmdutil.UsageErrorf(cmd, "the name of a host is empty")
		}
		s.names = append(s.names, arg)
	}
	slices.Sort(s.names)
	s.names = slices.Compact(s.names)
	var err error
	s.requirements, err = labels.ParseToRequirements(s.selector)
	if err != nil {
		return cmdutil.UsageErrorf(cmd, "invalid selector %q: %v", s.selector, err)
	}
	if byLabel && len(s.requirements) == 0 {
		return cmdutil.UsageErrorf(cmd, "the selector is empty; to select all hosts, use --all")
	}
	return nil
}

// nodes returns the selected hosts. It fails if there are none, or if a name is unknown.
func (s *hostSelection) nodes(ctx context.Context, client kubernetes.Interface) ([]corev1.Node, error) {
	options := metav1.ListOptions{LabelSelector: s.selector}
	list, err := client.CoreV1().Nodes().List(ctx, options)
	if err != nil {
		return nil, err
	}
	nodes, unknown := list.Items, slices.Clone(s.names)
	if len(s.names) > 0 {
		nodes = slices.DeleteFunc(nodes, func(n corev1.Node) bool {
			at, found := slices.BinarySearch(unknown, n.Name)
			if found {
				unknown = slices.Delete(unknown, at, at+1)
			}
			return !found
		})
	}
	switch {
	case len(unknown) > 0:
		return nil, fmt.Errorf("the fleet has no host named %s. Run: picket get nodes", daemonset.Named(unknown))
	case len(nodes) == 0 && s.all:
		return nil, errors.New("the fleet has no hosts")
	case len(nodes) == 0:
		return nil, fmt.Errorf("no host matches the selector %s. Run: picket get nodes --show-labels", strings.TrimSpace(s.selector))
	}
	return nodes, nil
}

var nodeSelectorOperators = map[selection.Operator]corev1.NodeSelectorOperator{
	selection.Equals: corev1.NodeSelectorOpIn, selection.DoubleEquals: corev1.NodeSelectorOpIn, selection.In: corev1.NodeSelectorOpIn,
	selection.NotEquals: corev1.NodeSelectorOpNotIn, selection.NotIn: corev1.NodeSelectorOpNotIn,
	selection.Exists: corev1.NodeSelectorOpExists, selection.DoesNotExist: corev1.NodeSelectorOpDoesNotExist,
	selection.GreaterThan: corev1.NodeSelectorOpGt, selection.LessThan: corev1.NodeSelectorOpLt,
}

// affinity returns the selection for a pod template; nil for all hosts.
func (s *hostSelection) affinity() *corev1.Affinity {
	if s.all {
		return nil
	}
	var terms []corev1.NodeSelectorTerm
	for _, name := range s.names { // a requirement for a field may have only one value
		field := corev1.NodeSelectorRequirement{Key: metav1.ObjectNameField, Operator: corev1.NodeSelectorOpIn, Values: []string{name}}
		terms = append(terms, corev1.NodeSelectorTerm{MatchFields: []corev1.NodeSelectorRequirement{field}})
	}
	if len(terms) == 0 {
		terms = make([]corev1.NodeSelectorTerm, 1)
	}
	for _, r := range s.requirements {
		label := corev1.NodeSelectorRequirement{Key: r.Key(), Operator: nodeSelectorOperators[r.Operator()], Values: r.Values().List()}
		terms[0].MatchExpressions = append(terms[0].MatchExpressions, label)
	}
	return &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{NodeSelectorTerms: terms}}}
}
