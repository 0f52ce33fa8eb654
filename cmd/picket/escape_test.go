package main

import (
	"errors"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
)

// hostileText would clear the screen, ring the bell, overwrite its line and reverse the text after it.
const (
	hostileText = "a\x1b[2J\a\r\u009b\u202e & <ü>"
	escapedText = "a^[[2J^G^M\ufffd\ufffd & <ü>"
)

func TestRolloutHistoryEscapesControls(t *testing.T) {
	host := startHost(t)
	apply := process(t, host, "apply", "-f", "-")
	apply.Stdin = strings.NewReader(`{"apiVersion": "apps/v1", "kind": "DaemonSet",
		"metadata": {"name": "web", "annotations": {"kubernetes.io/change-cause": "a\u001b[2J\u0007\r\u009b\u202e & <ü>"}},
		"spec": {"selector": {"matchLabels": {"app": "web"}},
			"template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "web", "image": "busybox"}]}}}}`)
	if out, err := apply.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if out, err := process(t, host, "rollout", "history", "ds/web").CombinedOutput(); err != nil || !strings.Contains(string(out), escapedText+"\n") {
		t.Errorf("%v: %q", err, out)
	}
}

func TestOwnOutputEscapesControls(t *testing.T) {
	host := startHost(t)
	host.Backend.OnWhy = func(name types.NamespacedName) (*daemonset.Why, error) {
		if name.Name == "broken" {
			return nil, errors.New(hostileText)
		}
		return &daemonset.Why{Rollout: daemonset.WhyRollout{Message: hostileText}, Hosts: []daemonset.WhyHost{{Host: "host-01", Message: hostileText}}}, nil
	}
	for _, name := range []string{"web", "broken"} {
		out, _ := process(t, host, "why", name).CombinedOutput() // broken fails, and prints the text as an error
		if !strings.Contains(string(out), escapedText) || strings.ContainsAny(string(out), "\x1b\a\r") {
			t.Errorf("why %s: %q", name, out)
		}
	}
}
