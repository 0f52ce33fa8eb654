//go:build realhost

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/scripts/lab/labtest"
)

const supportManifests = `{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {value: planted-value}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: exporter}
spec:
  selector: {matchLabels: {app: exporter}}
  template:
    metadata: {labels: {app: exporter}, annotations: {prometheus.io/scrape: "true", prometheus.io/path: /hostname}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: exporter
        image: busybox
        command: [httpd, -f, -p, "8080", -h, /etc]
        ports: [{containerPort: 8080, hostPort: 18080}]
        env: [{name: PLAIN, value: planted-env}, {name: LOGIN, valueFrom: {secretKeyRef: {name: login, key: value}}}]
        readinessProbe: {exec: {command: [sh, -c, "echo refused $LOGIN; exit 1"]}, periodSeconds: 1}
`

// The daemons' scrape targets, the log of an agent that has crashed, and a support bundle, each through a host that is not the subject.
func TestRealSupport(t *testing.T) {
	t.Parallel()
	f, door, plain := newDaemonFleet(t)
	f.Run(door, supportManifests, "apply", "-f", "-")
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: door.Dial, DisableKeepAlives: true}}
	pod := f.awaitRunningPod(plain, "exporter")
	f.awaitDaemon(plain, pod, func() error {
		var groups []struct {
			Targets []string
			Labels  map[string]string
		}
		list, err := fetch(client, "http://"+door.Address.String()+":9747/sd/daemons")
		if err != nil || json.Unmarshal(list, &groups) != nil || len(groups) != 2 || groups[1].Labels["pod"] != pod.Name {
			return fmt.Errorf("the targets are %s, error %v", list, err)
		}
		if name, err := fetch(client, "http://"+groups[1].Targets[0]+groups[1].Labels["__metrics_path__"]); !strings.HasPrefix(string(name), pod.Name) {
			return fmt.Errorf("the target responds %q, error %v", name, err)
		}
		return nil
	})

	awaitLog := func(want string, flags ...string) {
		t.Helper()
		f.awaitDaemon(plain, pod, func() error {
			if log, err := f.Try(door, "", append([]string{"logs", "node/" + plain.Name}, flags...)...); !strings.Contains(log, want) {
				return fmt.Errorf("the agent's log lacks %q, error %v:\n%s", want, err, labtest.Tail(log, 10))
			}
			return nil
		})
	}
	awaitLog("Readiness probe failed")
	f.Must(syscall.Kill(plain.PID(), syscall.SIGABRT)) // as systemd's watchdog does
	<-plain.Ended()
	f.Must(plain.Start(t.Context()))
	awaitLog("SIGABRT", "--previous")

	dir := t.TempDir()
	archive := filepath.Join(dir, "bundle.tar.gz")
	f.Run(door, "", "support-bundle", archive, "--all-hosts", "--cpu-profile=1s")
	content, err := exec.CommandContext(t.Context(), "sh", "-ec", `tar -xzf "$1" -C "$2"; cd "$2"/picket-support-*; find . -type f -print -exec zcat -f {} \;`, "-", archive, dir).Output()
	f.Must(err)
	for _, want := range []string{"hosts/host-02/cpu.pprof", "dataDir: " + plain.DataDir(), "SIGABRT", "refused [REDACTED]", `"name": "PLAIN"`} {
		if !strings.Contains(string(content), want) {
			t.Errorf("the archive lacks %q", want)
		}
	}
	secrets := []string{"planted"}
	for _, path := range []string{filepath.Join(plain.PKIDir(), pki.FileHostKey), filepath.Join(plain.PKIDir(), pki.FileGossipKeys), filepath.Join(plain.Dir, "state.key")} {
		for line := range strings.Lines(readFile(t, path)) {
			if line = strings.TrimSpace(line); len(line) > 20 && !strings.HasPrefix(line, "#") {
				secrets = append(secrets, line)
			}
		}
	}
	for _, secret := range secrets {
		if strings.Contains(string(content), secret) {
			t.Errorf("the archive has %s", secret)
		}
	}
}
