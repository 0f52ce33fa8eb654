//go:build upgrade

package upgrade

import (
	"compress/gzip"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
)

// nextRelease builds the release of nextChanges in a copy of this source.
func nextRelease(t *testing.T, this build) build {
	t.Helper()
	b, tree := build{name: "the next release", dir: scratch(t, "next"), level: this.level + 1}, scratch(t, "next-source")
	if err := errors.Join(os.RemoveAll(tree), os.MkdirAll(tree, 0o755)); err != nil {
		t.Fatal(err)
	}
	labtest.Output(t, root, "sh", "-c", `git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -x -C "$0"`, tree)
	for _, c := range nextChanges {
		path := filepath.Join(tree, c.file)
		if err := os.WriteFile(path, changed(t, path, c.before, c.after), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	addKind(t, filepath.Join(tree, "agent/api/openapi/api_v1.json.gz"))
	labtest.Compile(t, tree, b.dir, "./cmd/picketd", "VERSION=next", "COMMIT=next")
	labtest.Output(t, this.dir, "cp", "picket", "picket-logger", b.dir)
	return b
}

// addKind adds the new kind to an OpenAPI document, as go generate would.
func addKind(t *testing.T, path string) {
	t.Helper()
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
	quota := maps.Clone(document.Components.Schemas["io.k8s.api.core.v1.ServiceAccount"])
	quota["x-kubernetes-group-version-kind"] = []any{map[string]any{"group": "", "version": "v1", "kind": "ResourceQuota"}}
	document.Components.Schemas["io.k8s.api.core.v1.ResourceQuota"] = quota
	out, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	w := gzip.NewWriter(out)
	if err := errors.Join(json.NewEncoder(w).Encode(document), w.Close(), out.Close()); err != nil {
		t.Fatal(err)
	}
}
