//go:build realhost

package host

import (
	"context"
	"errors"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/runtime/runtimetest"
)

// probedDaemon serves on the host's network. It prints a line for each probe, and one failed probe kills it.
const probedDaemon = `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: probed}, spec: {selector: {matchLabels: {app: probed}},
  template: {metadata: {labels: {app: probed}}, spec: {hostNetwork: true, terminationGracePeriodSeconds: 0,
    containers: [{name: c, image: "busybox:1", command: [sh, -c, "mkdir /www && echo ok >/www/index.html && exec httpd -f -v -p 9100 -h /www"],
      startupProbe: {httpGet: {port: 9100}, periodSeconds: 1, failureThreshold: 60},
      livenessProbe: {httpGet: {port: 9100}, periodSeconds: 1, timeoutSeconds: 10, failureThreshold: 2}}]}}}}`

// changeAddress runs "ip address ACTION" on the interface of the test's machine.
func changeAddress(t *testing.T, action, prefix string) {
	t.Helper()
	if out, err := exec.Command("ip", "address", action, prefix, "dev", "eth0").CombinedOutput(); err != nil {
		t.Fatalf("ip address %s %s: %v: %s", action, prefix, err, out)
	}
}

func TestRealSingleHostGetsAnotherAddress(t *testing.T) {
	if !inMachine(t) {
		return
	}
	const moved = "203.0.113.7"
	h := newRealHost(t)
	a, err := agent.New(h.cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	ready, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		err = a.Run(ctx, func() { close(ready) })
	}()
	h.stop = func() { cancel(); <-ended }
	<-ready
	kubectl := h.kubectl()
	kubectl.Run(probedDaemon, "apply", "-f", "-")
	kubectl.Run("", "rollout", "status", "ds/probed", "--timeout=60s")
	before := h.pids()
	probedFrom := func(address string) {
		t.Helper()
		h.eventually("three probes from "+address, func() bool { return strings.Count(kubectl.Try("", "logs", "ds/probed").Out, address) >= 3 })
	}

	changeAddress(t, "del", runtimetest.MachineAddress+"/24")
	probedFrom("127.0.0.1")
	changeAddress(t, "add", moved+"/24")
	<-ended
	if err == nil || errors.Is(ctx.Err(), context.DeadlineExceeded) || !strings.Contains(err.Error(), moved) {
		t.Fatalf("the agent did not ask for a restart at the new address: %v", err)
	}
	h.start() // as systemd does
	probedFrom(moved)
	got := kubectl.Run("", "get", "pods", "-o", "jsonpath={.items[0].status.podIP} {.items[0].status.hostIP}")
	if got != moved+" "+moved {
		t.Errorf("the pod's and its host's addresses are %q", got)
	}
	if now := h.pids(); !maps.Equal(now, before) {
		t.Errorf("the daemon was restarted: %v, before %v", now, before)
	}
}

func TestRealListenAddressComesLate(t *testing.T) {
	if !inMachine(t) {
		return
	}
	const late = "203.0.113.7"
	h := newRealHost(t)
	h.cfg.Cluster.Bind, h.cfg.API.Listen, h.cfg.Metrics.Listen = late+":9745", late+":9746", late+":9747"
	h.start()
	message := func() string { return h.nodeCondition(condition.ListenAddressMissing) }
	if err := os.WriteFile(filepath.Join(h.cfg.Manifests, "probed.yaml"), []byte(probedDaemon), 0o600); err != nil {
		t.Fatal(err)
	}
	h.eventually("the daemon runs", func() bool { return len(h.pids()) == 1 })
	h.eventually("the condition lists all three keys", func() bool { return strings.Count(message(), late) == 3 })

	changeAddress(t, "add", late+"/24")
	for _, address := range []string{h.cfg.Cluster.Bind, h.cfg.API.Listen, h.cfg.Metrics.Listen} {
		conn, err := net.DialTimeout("tcp", address, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
	}
	h.eventually("the condition is gone", func() bool { return message() == "" })
}
