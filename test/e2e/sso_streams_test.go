//go:build realhost

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// pipelineLifetime stands for the five minutes of GitHub's tokens.
const pipelineLifetime = 10 * time.Second

// backgroundClient is a running client, whose output is in a file.
type backgroundClient struct {
	*exec.Cmd
	log   string
	ended <-chan struct{}
}

// startClient starts a command in a network namespace; "" is that of the test.
func (f *realFleet) startClient(cmd *exec.Cmd, network string) *backgroundClient {
	log, err := os.CreateTemp(f.T.TempDir(), "")
	f.Must(err)
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	ended, err := runtimetest.Launch(cmd, network)
	f.Must(err)
	return &backgroundClient{cmd, log.Name(), ended}
}

func (c *backgroundClient) output() string {
	text, _ := os.ReadFile(c.log)
	return string(text)
}

// awaitExit requires that a client ends before a deadline, with a result and with output that matches a pattern.
func (f *realFleet) awaitExit(c *backgroundClient, deadline time.Time, succeeds bool, pattern string) {
	f.T.Helper()
	select {
	case <-c.ended:
	case <-time.After(max(time.Until(deadline), time.Millisecond)):
		f.T.Fatalf("%s is still running:\n%s", c, labtest.Tail(c.output(), 10))
	}
	if c.ProcessState.Success() != succeeds || !regexp.MustCompile(pattern).MatchString(c.output()) {
		f.T.Errorf("%s ends with %s, want success %t and %q:\n%s", c, c.ProcessState, succeeds, pattern, labtest.Tail(c.output(), 20))
	}
	f.T.Logf("%s: %s: %s", c.Args[1:], c.ProcessState, labtest.Tail(c.output(), 2))
}

// writeSlowChart writes a chart whose template is also a manifest. Its pod, on one host, becomes ready only after a delay.
func (f *realFleet) writeSlowChart(dir, name string, on *lab.Host, delay time.Duration) (chart, manifest string) {
	const daemonSet = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: %[1]s, annotations: {picket.io/protect: "false"}}
spec:
  selector: {matchLabels: {app: %[1]s}}
  updateStrategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}} # or Helm 3 would not wait for the only pod
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      nodeSelector: {kubernetes.io/hostname: %[2]s}
      terminationGracePeriodSeconds: 0
      containers:
      - name: main
        image: busybox
        imagePullPolicy: IfNotPresent
        command: [sh, -c, "echo started; (sleep %[3]d; exec httpd -f -p 8080) & while sleep 1; do echo tick; done"]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
`
	chart = filepath.Join(dir, name)
	manifest = chart + "/templates/daemonset.yaml"
	f.Must(os.MkdirAll(chart+"/templates", 0o700))
	f.Must(os.WriteFile(chart+"/Chart.yaml", []byte("{apiVersion: v2, name: slow, version: 1.0.0}"), 0o600))
	f.Must(os.WriteFile(manifest, fmt.Appendf(nil, daemonSet, name, on.Name, int(delay.Seconds())), 0o600))
	return chart, manifest
}

// serveActionsTokens serves the provider's tokens as GitHub's runners do, and returns the variables of a job. It stops after limit tokens.
func serveActionsTokens(t *testing.T, door *lab.Host, limit int32) (env []string) {
	var served atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isValid := r.Header.Get("Authorization") == "Bearer job" && r.URL.Query().Get("audience") == "picket-prod"
		if !isValid || served.Add(1) > limit {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		token, err := fetchToken(r.Context(), door, "pipeline", "test-user@localhost")
		if err != nil {
			t.Log(err)
		}
		json.NewEncoder(w).Encode(map[string]string{"value": token})
	}))
	t.Cleanup(server.Close)
	return []string{"ACTIONS_ID_TOKEN_REQUEST_URL=" + server.URL + "/?api-version=2.0", "ACTIONS_ID_TOKEN_REQUEST_TOKEN=job"}
}

// With the manual's recipe, updates that last two lifetimes of a token succeed. A wait whose token is not renewed ends with the reason.
func (f *realFleet) expectPipelinesToOutlastTokens(door *lab.Host, dir string) {
	t := f.T.(*testing.T)
	recipe := regexp.MustCompile(`--token-command='([^']+)'`).FindStringSubmatch(readFile(t, "../../docs/sso.md"))
	kubeconfig := f.Run(door, "", "pki", "oidc", "--dir="+filepath.Dir(door.Kubeconfig), "--token-command="+recipe[1])
	f.Must(os.WriteFile(dir+"/pipeline", []byte(kubeconfig), 0o600))
	f.setIssuers(door, issuerFor(providerURL, "web", "admin", ""), issuerFor(providerURL, "pipeline", "admin", ""))
	picket, job := labtest.Programs(t)+"/picket", serveActionsTokens(t, door, 1000)
	pipeline := func(env []string, program string, args ...string) *exec.Cmd {
		cmd := clientCommand(t, dir, "pipeline", program, args...)
		cmd.Env = append(cmd.Env, env...)
		return cmd
	}
	f.Eventually("the door accepts the pipeline", func() error { return pipeline(job, picket, "get", "nodes").Run() })
	deploy := func(client string, delay time.Duration, wait string) *backgroundClient {
		chart, manifest := f.writeSlowChart(dir, "by-"+client, door, delay)
		if client == "picket" {
			return f.startClient(pipeline(job, picket, "apply", wait, "-f", manifest), "")
		}
		return f.startClient(pipeline(job, "../../scripts/tool", client, "upgrade", "--install", wait, client, chart), "")
	}
	clients := map[string]string{"picket": "daemonset.apps/by-picket", "helm3": "STATUS: deployed", "helm4": "STATUS: deployed"}
	for client, want := range clients {
		f.awaitExit(deploy(client, time.Hour, "--wait=false"), time.Now().Add(f.Timeout), true, want)
	}
	began, updates := time.Now(), map[string]*backgroundClient{}
	for client := range clients {
		updates[client] = deploy(client, 2*pipelineLifetime, "--wait")
	}

	_, neverReady := f.writeSlowChart(dir, "never-ready", door, time.Hour)
	f.Must(os.WriteFile(dir+"/token", []byte(f.logIn(door, "pipeline", "test-user@localhost")), 0o600))
	withFile := f.startClient(clientCommand(t, dir, "ci", picket, "apply", "--wait", "-f", neverReady), "")
	withOneToken := f.startClient(pipeline(serveActionsTokens(t, door, 1), picket, "wait", "--for=delete", "--timeout=1h", "node/"+door.Name), "")
	f.awaitExit(withOneToken, began.Add(f.Timeout), false, `(?s)403.*cannot log in`)
	f.awaitExit(withFile, began.Add(f.Timeout), false, `cannot wait any longer: .*expired`)
	for client, want := range clients {
		f.awaitExit(updates[client], began.Add(f.Timeout), true, want)
		f.matches(f.Run(door, "", "get", "ds", "by-"+client, "-o", "jsonpath={.metadata.generation} {.status.updatedNumberScheduled}"), "^2 1$")
		log, err := os.Stat(updates[client].log)
		f.Must(err)
		waited, out := log.ModTime().Sub(began), updates[client].output()
		t.Logf("%s has waited for %s", client, waited)
		if waited < 2*pipelineLifetime || strings.Contains(out, "Unauthorized") {
			t.Errorf("%s has not waited for the pod, or reports a refusal:\n%s", client, out)
		}
	}
}

// Within five seconds of the removal of their rule, all streams have failed, on the door and through it.
func (f *realFleet) expectStreamsToEndWithTheirRule(door, plain *lab.Host, dir string) {
	t := f.T.(*testing.T)
	_, manifest := f.writeSlowChart(dir, "on-plain", plain, 0)
	f.Run(door, "", "apply", "--wait", "-f", manifest)
	type stream struct {
		*backgroundClient
		began, want string
	}
	var streams []stream
	start := func(began, want, websockets string, args ...string) {
		cmd := clientCommand(t, dir, "ci", labtest.Programs(t)+"/picket", args...)
		cmd.Env = append(cmd.Env, "KUBECTL_REMOTE_COMMAND_WEBSOCKETS="+websockets)
		streams = append(streams, stream{f.startClient(cmd, ""), began, want})
	}
	const lost, cut = "is no longer admin", "stream was cut|request was interrupted"
	start("chart", lost, "", "get", "secrets", "--watch")
	start("Waiting", "cannot wait any longer: .*no rule", "", "rollout", "status", "ds/never-ready")
	start("msg=", "interrupted", "", "logs", "-f", "--tail=1", "node/"+plain.Name)
	for h, c := range map[*lab.Host]struct{ app, want string }{door: {"by-picket", lost}, plain: {"on-plain", cut}} {
		pod := f.awaitRunningPod(h, c.app).Name
		for _, websockets := range []string{"true", "false"} {
			start("running", c.want, websockets, "exec", pod, "--", "sh", "-c", "echo running; exec sleep 4321")
		}
		start("tick", c.want, "", "attach", pod)
		start("tick", cut, "", "logs", "-f", pod)
		start("Forwarding", "lost connection", "", "port-forward", pod, ":8080")

		// This tar stalls within the archive.
		const tar = `#!/bin/sh\nbusybox tar "$@" | head -c 2048; echo copying >&2; exec sleep 4321\n`
		f.Run(door, "", "exec", pod, "--", "sh", "-c", `rm -f /bin/tar; printf '`+tar+`' >/bin/tar; chmod +x /bin/tar`)
		start("copying", c.want, "", "cp", pod+":bin/busybox", filepath.Join(dir, "copy-from-"+h.Name))
	}
	for _, s := range streams {
		f.Eventually(s.String()+" has begun", func() error {
			if strings.Contains(s.output(), s.began) {
				return nil
			}
			return fmt.Errorf("its output is %q", s.output())
		})
	}
	removed := time.Now()
	withoutRule := issuerFor(providerURL, "web", "admin", "")
	withoutRule["rules"] = []any{map[string]any{"role": "admin", "claims": map[string]string{"sub": "another"}}}
	f.setIssuers(door, withoutRule)
	for _, s := range streams {
		f.awaitExit(s.backgroundClient, removed.Add(5*time.Second), false, s.want)
	}
	t.Logf("%d streams had ended after %s", len(streams), time.Since(removed))
	for app, h := range map[string]*lab.Host{"by-picket": door, "on-plain": plain} {
		f.Until("the commands are killed", func() bool {
			return !strings.Contains(f.Run(door, "", "exec", "ds/"+app, "--host="+h.Name, "--", "ps"), "sleep 4321")
		})
	}
	f.matches(door.Log(), `msg=audit.* resource=pods/exec .*`+lost)
}
