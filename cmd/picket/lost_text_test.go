package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func configMapYAML(name string) string {
	return "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: " + name + "\n"
}

func withCR(text string) string { return strings.ReplaceAll(text, "\n", "\r") }

// runWithManifest runs picket in a directory with the file m.yaml and its kustomization. The manifest is also on stdin, and at URL.
func runWithManifest(t *testing.T, command, text string) (output string, code int) {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text) }))
	defer server.Close()
	cmd := process(t, startHost(t), strings.Fields(strings.ReplaceAll(command, "URL", server.URL))...)
	cmd.Dir, cmd.Stdin = t.TempDir(), strings.NewReader(text)
	for name, content := range map[string]string{"base/m.yaml": text, "base/Kustomization": "resources: [m.yaml]", "Kustomization": "resources: [base]"} {
		path := filepath.Join(cmd.Dir, name)
		os.MkdirAll(filepath.Dir(path), 0o700)
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	out, _ := cmd.CombinedOutput()
	return string(out), cmd.ProcessState.ExitCode()
}

func TestEveryWayToReadAManifestRefusesLostText(t *testing.T) {
	two := configMapYAML("a") + "---\n" + configMapYAML("b")
	for _, command := range []string{
		"apply -f base/m.yaml", "apply -f base", "apply -R -f .", "apply -f base/*.yaml", "apply -f -", "apply -f /dev/stdin", "apply -f URL", "apply -k .",
		"kustomize", "create -f -", "replace -f -", "delete -f -", "get -f -", "diff -f -", "apply set-last-applied -f -",
	} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			wantCode := 1
			if strings.HasPrefix(command, "diff") {
				wantCode = 2
			}
			out, code := runWithManifest(t, command, withCR(two))
			if code != wantCode || !strings.Contains(out, "LF or CRLF") || strings.Contains(out, "configmap/a") {
				t.Errorf("with CR: exit code %d, want %d:\n%s", code, wantCode, out)
			}
		})
	}
	for _, command := range []string{"apply -f -", "apply -f /dev/stdin", "apply -f URL", "apply -k ."} { // the check leaves the input to the command
		if out, code := runWithManifest(t, command, two); code != 0 || out != "configmap/a created\nconfigmap/b created\n" {
			t.Errorf("%s: exit code %d:\n%s", command, code, out)
		}
	}
}

func TestApplyCreatesAllObjectsOrNone(t *testing.T) {
	a, b := configMapYAML("a"), configMapYAML("b")
	const asJSON = `{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "%s"}}`
	for name, c := range map[string]struct{ text, fix string }{
		"NEL":                  {strings.ReplaceAll(a+"---\n"+b, "\n", "\u0085"), "LF or CRLF"},
		"an end marker":        {a + "...\n" + b, "a --- line"},
		"no separator":         {strings.ReplaceAll(fmt.Sprintf(asJSON+"\n"+asJSON, "a", "b"), `"`, ""), "a --- line"},
		"CRLF":                 {strings.ReplaceAll(a+"---\n"+b, "\n", "\r\n"), ""},
		"both markers":         {a + "...\n--- # b\n" + b + "...\n", ""},
		"CR within a document": {a + "---\n" + withCR("# b\n"+b), ""},
		"JSON with CR":         {fmt.Sprintf(asJSON+"\r"+asJSON, "a", "b"), ""},
		"JSON before YAML":     {fmt.Sprintf(asJSON+"\n", "a") + b, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out, code := runWithManifest(t, "apply -f base/m.yaml", c.text)
			wantCode, wantCreated := 0, 2
			if c.fix != "" {
				wantCode, wantCreated = 1, 0
			}
			if code != wantCode || strings.Count(out, " created\n") != wantCreated || !strings.Contains(out, c.fix) {
				t.Errorf("exit code %d, want %d with %d objects and %q:\n%s", code, wantCode, wantCreated, c.fix, out)
			}
		})
	}
}
