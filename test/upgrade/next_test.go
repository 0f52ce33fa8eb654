//go:build upgrade

package upgrade

import (
	"compress/gzip"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
)

// nextRelease builds the release of nextChanges in a copy of this source, of which the module k8s.io/api is a part.
func nextRelease(t *testing.T, this build) build {
	t.Helper()
	b, tree := build{name: "the next release", dir: scratch(t, "next"), level: this.level + 1}, scratch(t, "next-source")
	if err := errors.Join(os.RemoveAll(tree), os.MkdirAll(tree, 0o755)); err != nil {
		t.Fatal(err)
	}
	labtest.Output(t, root, "sh", "-c", `git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -x -C "$0"`, tree)
	module := strings.TrimSpace(labtest.Output(t, root, "go", "list", "-m", "-f", "{{.Dir}}", "k8s.io/api"))
	labtest.Output(t, root, "cp", "-r", "--no-preserve=mode", module, filepath.Join(tree, "api"))
	labtest.Output(t, tree, "go", "mod", "edit", "-replace", "k8s.io/api=./api")
	for _, c := range nextChanges {
		path := filepath.Join(tree, c.file)
		if err := os.WriteFile(path, changed(t, path, c.before, c.after), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	changeTypes(t, filepath.Join(tree, "agent/api/openapi"))
	labtest.Compile(t, tree, b.dir, "./cmd/picketd", "VERSION=next", "COMMIT=next")
	labtest.Output(t, this.dir, "cp", "picket", "picket-logger", b.dir)
	return b
}

// changeTypes adds the new field and kind to the OpenAPI documents, as go generate would.
func changeTypes(t *testing.T, dir string) {
	t.Helper()
	for _, name := range []string{"api_v1.json.gz", "apis_apps_v1.json.gz"} {
		path := filepath.Join(dir, name)
		var document struct {
			Components struct {
				Schemas map[string]map[string]any `json:"schemas"`
			} `json:"components"`
			Info    any    `json:"info"`
			OpenAPI string `json:"openapi"`
			Paths   any    `json:"paths"`
		}
		f, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		packed, err := gzip.NewReader(f)
		if err == nil {
			err = json.NewDecoder(packed).Decode(&document)
		}
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		schemas := document.Components.Schemas
		schemas["io.k8s.api.core.v1.PodSpec"]["properties"].(map[string]any)["later"] = map[string]any{"type": "string"}
		if like := schemas["io.k8s.api.core.v1.ServiceAccount"]; like != nil {
			quota := maps.Clone(like)
			quota["x-kubernetes-group-version-kind"] = []any{map[string]any{"group": "", "version": "v1", "kind": "ResourceQuota"}}
			schemas["io.k8s.api.core.v1.ResourceQuota"] = quota
		}
		out, err := os.Create(path)
		if err != nil {
			t.Fatal(err)
		}
		w := gzip.NewWriter(out)
		if err := errors.Join(json.NewEncoder(w).Encode(document), w.Close(), out.Close()); err != nil {
			t.Fatal(err)
		}
	}
}
