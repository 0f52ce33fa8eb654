package host

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/testkit/simtest"
	"github.com/picketd/picket/runtime"
)

// What is wrong with the content of a Secret, an env file or a variable is told by its place. No text that a viewer can read, and no line
// of the log, quotes it.
func TestNoTextQuotesASecret(t *testing.T) {
	const secret = "hunter2"
	simtest.RunHosts(t, func(t *testing.T) {
		h := agenttest.NewHost(t)
		h.Level = slog.LevelDebug
		h.Boot()
		defer func() { h.Stop() }()

		// Each of these DaemonSets fails because of what it gets from a Secret or a file.
		keep := func(name string, values ...string) string {
			text := "apiVersion: v1\nkind: Secret\nmetadata: {name: " + name + "}\ndata:\n"
			for i := 0; i < len(values); i += 2 {
				text += "  " + values[i] + ": " + base64.StdEncoding.EncodeToString([]byte(values[i+1])) + "\n"
			}
			return text + "---\n"
		}
		runs := func(name, spec, container string) string {
			return fmt.Sprintf(`apiVersion: apps/v1
kind: DaemonSet
metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      %[2]s
      containers:
      - {name: %[1]s, image: busybox, %[3]s}
---
`, name, spec, container)
		}
		const env = `env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: password, key: p}}}]`
		h.Fake.SetFail("start command-0", fmt.Errorf("%w: exec: \"/bin/%s\": stat /bin/%[2]s: no such file", runtime.ErrStart, secret))
		h.Apply(keep("password", "p", secret, "out", "../"+secret) +
			keep("login-1", ".dockerconfigjson", `{"auths": {"`+secret+`": `+secret) +
			keep("login-2", ".dockerconfigjson", `{"auths": {"`+secret+`": {"auth": "`+secret+`!"}}}`) +
			keep("login-3", ".dockercfg", `{"`+secret+`": {"auth": "`+base64.StdEncoding.EncodeToString([]byte(secret))+`"}}`) +
			runs("login", "imagePullSecrets: [{name: login-1}, {name: login-2}, {name: login-3}]", "command: [sleep]") +
			runs("command", "", "command: [/bin/$(PASSWORD)], "+env) +
			runs("path", "volumes: [{name: v, emptyDir: {}}]",
				"volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(PASSWORD)}], "+strings.Replace(env, "key: p", "key: out", 1)) +
			runs("file", "volumes: [{name: made, emptyDir: {}}]\n      initContainers: [{name: maker, image: busybox}]",
				"env: [{name: PASSWORD, valueFrom: {fileKeyRef: {volumeName: made, path: env, key: P}}}]"))
		h.After(time.Second)
		made, err := filepath.Glob(filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), "*", "volumes", "made"))
		if err != nil || len(made) != 1 {
			t.Fatalf("%v %v", made, err)
		}
		if err := os.WriteFile(filepath.Join(made[0], "env"), []byte("P="+secret+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, c := range h.Running() {
			if c.Name == "maker" {
				h.Fake.Exit(c.ID, 0)
			}
		}

		// None of these files can be read as a manifest.
		for i, text := range []string{
			"stringData: {p: *" + secret + "}", "stringData: {p: {{" + secret + "}}}", "stringData: {p: !!int " + secret + "}", "data: {p: " + secret + "!}",
			"data: " + secret, "stringData: [" + secret + "]", "stringData:\n  p: " + secret + "\n q: " + secret, `stringData: {"p q": ` + secret + "}",
			"type: kubernetes.io/dockerconfigjson\nstringData: {.dockerconfigjson: " + secret + "}", "stringdata: {p: " + secret + "}",
		} {
			_, err := manifest.Decode("secret.yaml", []byte("apiVersion: v1\nkind: Secret\nmetadata: {name: s}\n"+text+"\n"))
			reportFile(h, t, fmt.Sprintf("/m/%d.yaml", i), err)
		}
		for i, text := range []string{"PASSWORD=" + secret, `{"kind": "Secret", "stringData": {"p": ` + secret + "}}", "- " + secret, "*" + secret} {
			_, err := manifest.Decode("other.json", []byte(text))
			reportFile(h, t, fmt.Sprintf("/m/other-%d.yaml", i), err)
		}
		h.After(time.Minute)

		said := h.Log.String()
		for _, resource := range objects.Resources {
			if resource.Resource == "secrets" {
				continue
			}
			for _, o := range h.Loop.Cache.List(resource, "", nil, nil) {
				text, err := json.Marshal(o)
				if err != nil {
					t.Fatal(err)
				}
				said += string(text) + "\n"
			}
		}
		for _, o := range []string{"login-1 (", "login-2 (", "login-3 (", "/bin/$(PASSWORD)", "cannot use subPathExpr", "env file env in volume made", "unknown anchor"} {
			if !strings.Contains(said, o) {
				t.Errorf("nothing is said of %s", o)
			}
		}
		for line := range strings.Lines(said) {
			for _, quoted := range []string{secret, strings.TrimRight(base64.StdEncoding.EncodeToString([]byte(secret)), "=")[:8]} {
				if at := strings.Index(line, quoted); at >= 0 {
					t.Errorf("quoted: %s", line[max(0, at-200):min(len(line), at+100)])
				}
			}
		}
	})
}

// reportFile reports the errors of a manifest file, as manifest.Directory does.
func reportFile(h *agenttest.Host, t *testing.T, path string, err error) {
	t.Helper()
	errs, ok := err.(manifest.Errors)
	if !ok {
		t.Fatalf("%s: %v", path, err)
	}
	filesync.NewConsumer(h.Loop.FileSync).Report(path, errs)
}
