package upgrade

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const root = "../.."

// The next release is this source with one more of everything that a release may bring: a field in Kubernetes' PodSpec, a default in the
// pod template, a field in what hosts say of a DaemonSet, and a kind of object. The field is subdomain, which the next release stores under
// a name that this source does not know.
var nextChanges = []struct{ file, before, after string }{
	{"agent/internal/store/registry/write.go", "Body: bytes,", `Body: objects.Renamed(bytes, "subdomain", "laterField"),`},
	{"agent/internal/model/objects/object.go", "json.Unmarshal(o.Body, &d.body)", `json.Unmarshal(Renamed(o.Body, "laterField", "subdomain"), &d.body)`},
	{"agent/internal/model/objects/object.go", "UnknownFields(b.Object)\n}", `UnknownFields(Renamed(b.Object, "laterField", "subdomain"))
}

func Renamed(body []byte, from, to string) []byte {
	return []byte(strings.ReplaceAll(string(body), strconv.Quote(from)+":", strconv.Quote(to)+":"))
}`},
	{"internal/spec/poddefaults/poddefaults.go", "func Set(spec *corev1.PodSpec) {\n", "func Set(spec *corev1.PodSpec) {\n\tIfZero(&spec.Subdomain, \"yes\")\n"},
	{"internal/protocol/fleetlevel/fleetlevel.go", "\tKnown = ", "\tKnown = 1 + "},
	{"agent/internal/workload/rollout/execute.go", "d.StatusToSend(decision, m.mustFlush(d, decision.Status), now).Encode()", "m.withLater(d.StatusToSend(decision, m.mustFlush(d, decision.Status), now).Encode())"},
	{"agent/internal/workload/rollout/execute.go", "d.OwnStatus.Encode()", "m.withLater(d.OwnStatus.Encode())"},
	{"agent/internal/workload/rollout/rollout.go", "func New(", `func (m *Manager) withLater(status []byte) []byte {
	return append(status, 0, 1) // 0: the pod is stable
}

func New(`},
	{"internal/manifest/kinds.go", "kinds = []kind{\n", "kinds = []kind{\n\t{\"ResourceQuota\", corev1.SchemeGroupVersion, true, &corev1.ResourceQuota{}, true, kindFuncs[*corev1.ResourceQuota]{}},\n"},
	{"agent/api/resources.go", "var resources = []*resource{\n", `var resources = []*resource{
	{
		GroupVersion: corev1.SchemeGroupVersion, Name: "resourcequotas", Singular: "resourcequota", Kind: "ResourceQuota", Namespaced: true,
		Object: &corev1.ResourceQuota{}, List: &corev1.ResourceQuotaList{}, Verbs: allVerbs, Table: &table.Plain,
	},
`},
}

// This test has no build tag, so that make check reports moved code long before make upgrade-test would.
func TestNextChangesApply(t *testing.T) {
	for _, c := range nextChanges {
		changed(t, filepath.Join(root, c.file), c.before, c.after)
	}
}

// changed returns the content of a file with a text replaced, which must occur once.
func changed(t *testing.T, path, before, after string) []byte {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(text), before); n != 1 {
		t.Fatalf("%s has %q %d times, not once: bring nextChanges up to date", path, before, n)
	}
	return []byte(strings.Replace(string(text), before, after, 1))
}
