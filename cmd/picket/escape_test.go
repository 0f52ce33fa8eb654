package main

import (
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/protocol/whyinfo"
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
	host.Backend.OnWhy = func(name types.NamespacedName) (*whyinfo.Why, error) {
		if name.Name == "broken" {
			return nil, errors.New(hostileText)
		}
		return &whyinfo.Why{Rollout: whyinfo.Rollout{Message: hostileText}, Hosts: []whyinfo.Host{{Host: "host-01", Message: hostileText}}}, nil
	}
	for _, name := range []string{"web", "broken"} {
		out, _ := process(t, host, "why", name).CombinedOutput() // broken fails, and prints the text as an error
		if !strings.Contains(string(out), escapedText) || strings.ContainsAny(string(out), "\x1b\a\r") {
			t.Errorf("why %s: %q", name, out)
		}
	}
}

// Pods write the messages of Events.
func TestEventsEscapeControls(t *testing.T) {
	host := startHost(t)
	event := &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "e"}, InvolvedObject: corev1.ObjectReference{Kind: "Node", Name: "host-01"},
		Reason: "Odd", Message: "wrong\b\b\u202e\u009b2J end",
	}
	host.Cache.Set(corev1.Resource("events"), event)
	for _, command := range []string{"events", "describe event e", "get events"} {
		out, err := process(t, host, strings.Fields(command)...).CombinedOutput()
		if err != nil || !strings.Contains(string(out), "2J end") || strings.ContainsAny(string(out), "\b\u009b\u202e") {
			t.Errorf("%s: %v: %q", command, err, out)
		}
	}
	if out, err := process(t, host, "events", "-o", "jsonpath={.items[0].message}").Output(); err != nil || string(out) != event.Message {
		t.Errorf("the data has changed: %v: %q", err, out)
	}
}
