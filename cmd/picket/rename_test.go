package main

import (
	"testing"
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
