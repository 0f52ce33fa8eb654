package main

import (
	"regexp"
	"testing"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
)

func TestRenamed(t *testing.T) {
	for text, want := range map[string]string{
		"kubectl get pods":                      "picket get pods",
		"  kubectl apply -f - | kubectl diff":   "  picket apply -f - | picket diff",
		`See "kubectl api-resources".`:          `See "picket api-resources".`,
		"This is kubectl. It is":                "This is picket. It is",
		"kubectl":                               "picket",
		"kubectl.kubernetes.io/restartedAt":     "kubectl.kubernetes.io/restartedAt",
		"manager kubectl-client-side-apply":     "manager kubectl-client-side-apply",
		"https://k.io/docs/reference/kubectl/x": "https://k.io/docs/reference/kubectl/x",
	} {
		if got := replaceKubectl(text); got != want {
			t.Errorf("%q became %q, want %q", text, got, want)
		}
	}
}

func TestHelpNamesNoKindThatPicketLacks(t *testing.T) {
	expectNotInHelp(t, `deployment|deploy/|stateful ?set|replica ?set|replication ?controller|cronjob|\b(rc|rs)\b`)
}

func TestHelpLeavesTheFilesOfKubectlAlone(t *testing.T) {
	expectNotInHelp(t, ` > .*(kubectl|\.kube\b)|install-kubectl`)
}

func expectNotInHelp(t *testing.T, pattern string) {
	t.Helper()
	lacking := regexp.MustCompile(`(?i).{0,40}(` + pattern + `).{0,40}`)
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		renameInCommand(cmd)
		for _, found := range lacking.FindAllString(cmd.Short+cmd.Long+cmd.Example+cmd.Flags().FlagUsages(), -1) {
			t.Errorf("%s: %s", cmd.CommandPath(), found)
		}
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(newCommand(genericiooptions.NewTestIOStreamsDiscard(), func(string) (string, bool) { return "", false }))
}
