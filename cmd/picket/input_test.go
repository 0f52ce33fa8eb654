package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// nestedAliases expands to 9 to the power of 12 values.
func nestedAliases() string {
	text := configMapYAML("a") + "a0: &a0 [x, x, x, x, x, x, x, x, x]\n"
	for i := 1; i < 12; i++ {
		text += fmt.Sprintf("a%d: &a%[1]d [%s]\n", i, strings.Repeat(fmt.Sprintf("*a%d, ", i-1), 9))
	}
	return text
}

func TestEveryReaderRefusesInputBeyondTheLimits(t *testing.T) {
	maxKiB := int64(1 << 20)
	if hasRaceDetector() {
		maxKiB *= 10 // according to Go's manual, it needs five to ten times the memory
	}
	dir := t.TempDir()
	for name, text := range map[string]string{
		"flow.yaml":             configMapYAML("a") + "x: [" + strings.Repeat("1,", 4_000_000) + "]\n",
		"items.yaml":            "apiVersion: v1\nkind: List\nitems:\n" + strings.Repeat("- {}\n", 1_600_000),
		"items.json":            `{"apiVersion": "v1", "kind": "List", "items": [` + strings.Repeat("{},", 2_700_000) + "{}]}",
		"aliases.yaml":          nestedAliases(),
		"base/Kustomization":    "resources: [m.yaml]",
		"base/m.yaml":           nestedAliases(),
		"own/Kustomization":     nestedAliases(),
		"patched/Kustomization": "patches: [{path: p.yaml}]",
		"patched/p.yaml":        nestedAliases(),
	} {
		path := filepath.Join(dir, name)
		os.MkdirAll(filepath.Dir(path), 0o700)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	const size, values, items = "larger than the limit", "with its aliases expanded", "more than"
	host := startHost(t)
	for command, want := range map[string]string{
		"apply -f flow.yaml": items, "create -f items.yaml": items, "delete -f items.json": items, "diff -f aliases.yaml": values,
		"kustomize base": values, "kustomize own": values, "apply -k patched": values, "patch ds/web --patch-file=aliases.yaml": values,
		"check -": size, "apply -f -": size, "apply -f /dev/zero": size, "restore -": size, "plan": size,
		"create secret generic a --from-file=/dev/zero": size, "create configmap a --from-env-file=/dev/zero": size,
		"get pods --kubeconfig=/dev/zero": size, "config add /dev/zero": size, "get pods -o jsonpath-file=/dev/zero": size,
	} {
		t.Run(command, func(t *testing.T) {
			zeros, err := os.Open("/dev/zero")
			if err != nil {
				t.Fatal(err)
			}
			defer zeros.Close()
			cmd := process(t, host, strings.Fields(command)...)
			cmd.Dir, cmd.Stdin = dir, zeros

			out, err := cmd.CombinedOutput()
			if err == nil || !strings.Contains(string(out), want) {
				t.Errorf("want an error with %q: %v\n%.500s", want, err, out)
			}
			if peak := cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss; peak > maxKiB {
				t.Errorf("the command has used %d KiB", peak)
			}
		})
	}
}

// The limits of a file in the manifests directory do not apply to the output of get, which kubectl applies object by object.
func TestApplyAcceptsALargeList(t *testing.T) {
	const count = 12
	var items string
	for i := range count {
		items += fmt.Sprintf("- apiVersion: v1\n  kind: ConfigMap\n  metadata: {name: c%d}\n  data: {a: '%s'}\n", i, strings.Repeat("abcdefg,", 100_000))
	}
	const list = "apiVersion: v1\nkind: List\nitems:\n"
	reformatted := strings.ReplaceAll(list+"  "+strings.ReplaceAll(items, "\n", "\n  "), "\n", "\r\n")
	for _, text := range []string{list + items, reformatted} {
		out, code := runWithManifest(t, "create --dry-run=client -f -", text)
		if code != 0 || strings.Count(out, "created") != count {
			t.Errorf("exit code %d:\n%.500s", code, out)
		}
	}
}

func TestAFileThatNoCommandReadsMayBeLarge(t *testing.T) {
	dir := t.TempDir()
	const script = `truncate --size=100M agent && mkdir d && ln -s ../agent d && touch d/a &&
		echo 'configMapGenerator: [{name: agent, literals: [BIN=agent]}]' >Kustomization`
	if out, err := exec.Command("sh", "-c", "cd "+dir+" && "+script).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, command := range []string{"kustomize", "create configmap a --from-file=d"} {
		cmd := process(t, startHost(t), strings.Fields(command)...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", command, err, out)
		}
	}
}

func TestFileFlagsStillReadPipes(t *testing.T) {
	for command, want := range map[string]string{
		"create configmap a --from-file=/dev/stdin":              "stdin: k=v",
		"create configmap a --from-file=key=/dev/stdin":          "key: k=v",
		"create configmap a --from-env-file=/dev/stdin":          "k: v",
		"create secret docker-registry a --from-file=/dev/stdin": ".dockerconfigjson: az12",
	} {
		if out, _ := runWithManifest(t, command+" --dry-run=client -o yaml", "k=v"); !strings.Contains(out, want) {
			t.Errorf("%s: want %q:\n%s", command, want, out)
		}
	}
}
