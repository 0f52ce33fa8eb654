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

// The next release is this source with one more of everything that a release may bring: a field in Kubernetes' PodSpec, a default in the
// pod template, a field in what hosts say of a DaemonSet, and a kind of object.
var nextChanges = []struct{ file, before, after string }{
	{"api/core/v1/types.go", "type PodSpec struct {\n", "type PodSpec struct {\n\tLater string `json:\"later,omitempty\"`\n"},
	{"internal/poddefaults/poddefaults.go", "func Set(spec *corev1.PodSpec) {\n", "func Set(spec *corev1.PodSpec) {\n\tsetIfZero(&spec.Later, \"yes\")\n"},
	{"agent/fleetlevel/fleetlevel.go", "const Known = ", "const Known = 1 + "},
	{"agent/internal/workload/rollout/plan.go", "d.StatusToSend(decision, m.mustFlush(d, decision.Status), now).Encode()", "m.withLater(d.StatusToSend(decision, m.mustFlush(d, decision.Status), now).Encode())"},
	{"agent/internal/workload/rollout/plan.go", "d.OwnStatus.Encode()", "m.withLater(d.OwnStatus.Encode())"},
	{"agent/internal/workload/rollout/rollout.go", "func New(", `func (m *Manager) withLater(status []byte) []byte {
	if m.Fleet.Level() > 0 {
		return append(status, 0, 1) // 0: the pod is stable
	}
	return status
}

func New(`},
	{"agent/manifest/support.go", "\tt.addServiceAccountRules()\n", "\tt.addServiceAccountRules()\n\tt.honour(podPath, \"later\")\n"},
	{"agent/manifest/kinds.go", "kinds = []kind{\n", "kinds = []kind{\n\t{\"ResourceQuota\", corev1.SchemeGroupVersion, true, &corev1.ResourceQuota{}, true, kindFuncs[*corev1.ResourceQuota]{}},\n"},
	{"agent/api/resources.go", "var resources = []*resource{\n", `var resources = []*resource{
	{
		GroupVersion: corev1.SchemeGroupVersion, Name: "resourcequotas", Singular: "resourcequota", Kind: "ResourceQuota", Namespaced: true,
		Object: &corev1.ResourceQuota{}, List: &corev1.ResourceQuotaList{}, Verbs: allVerbs, Table: &table.Plain,
	},
`},
}

// nextRelease builds it in a copy of this source, of which the module k8s.io/api is a part.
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
		change(t, filepath.Join(tree, c.file), c.before, c.after)
	}
	changeTypes(t, filepath.Join(tree, "agent/api/openapi"))
	labtest.Compile(t, tree, b.dir, "./cmd/picketd", "VERSION=next", "COMMIT=next")
	labtest.Output(t, this.dir, "cp", "picket", "picket-logger", b.dir)
	return b
}

// change replaces a text that is in a file once.
func change(t *testing.T, path, before, after string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(text), before); n != 1 {
		t.Fatalf("%s has %q %d times, not once: bring nextChanges up to date", path, before, n)
	}
	if err := os.WriteFile(path, []byte(strings.Replace(string(text), before, after, 1)), 0o644); err != nil {
		t.Fatal(err)
	}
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
