package labtest

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/picketd/picket/scripts/lab"
)

// Programs returns the directory of picketd, picket and picket-logger: see lab.Programs.
func Programs(t testing.TB) string {
	t.Helper()
	dir, err := lab.Programs()
	must(t, err)
	return dir
}

// kubectl must know its version, or it would warn of every server.
var buildKubectl = sync.OnceValues(func() (string, error) {
	const stamp = "-X k8s.io/component-base/version."
	return lab.Build("kubectl", "./scripts/kubectl", stamp+"gitVersion=v1.37.0", stamp+"gitMajor=1", stamp+"gitMinor=37")
})

// Kubectl returns the path of an unmodified kubectl. The first call builds it.
func Kubectl(t testing.TB) string {
	t.Helper()
	dir, err := buildKubectl()
	must(t, err)
	return filepath.Join(dir, "kubectl")
}

// Release returns the directory of the programs of a tag or commit. They are built once, into the user's cache directory.
func Release(t testing.TB, name string) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	must(t, err)
	releases, commit := filepath.Join(cache, "picket", "releases"), commitOf(t, name)
	dir := filepath.Join(releases, name+"-"+commit)
	if _, err := os.Stat(dir); err == nil {
		return dir
	}
	must(t, os.MkdirAll(releases, 0o755))
	partial, err := os.MkdirTemp(releases, "partial-")
	must(t, err)
	defer func() { must(t, os.RemoveAll(partial)) }()
	tree := t.TempDir()
	Extract(t, name, tree)
	Compile(t, tree, partial, "./cmd/...", "VERSION="+name, "COMMIT="+commit)
	if err := os.Rename(partial, dir); !errors.Is(err, fs.ErrExist) { // another test may have been faster
		must(t, err)
	}
	return dir
}

// Extract writes the source of a tag or commit into a directory.
func Extract(t testing.TB, name, dir string) {
	t.Helper()
	Output(t, moduleRoot(t), "sh", "-ec", `mkdir -p "$1"; git archive "$0" | tar --extract --directory="$1"`, commitOf(t, name), dir)
}

// Compile builds packages of a source tree into a directory, with the linker flags that the tree's Makefile derives from the variables.
func Compile(t testing.TB, tree, dir, packages string, variables ...string) {
	t.Helper()
	flags := Output(t, tree, "make", append([]string{"-s", "--eval", "ldflags: ; @echo '$(LDFLAGS)'", "ldflags"}, variables...)...)
	if !strings.Contains(flags, "main.version=") {
		t.Fatalf("the Makefile in %s has no LDFLAGS that set the version: %q", tree, flags)
	}
	Output(t, tree, "env", "CGO_ENABLED=0", "go", "build", "-ldflags", strings.TrimSpace(flags), "-o", dir+"/", packages)
}

func commitOf(t testing.TB, name string) string {
	t.Helper()
	out, err := exec.Command("git", "rev-parse", "--verify", "--quiet", name+"^{commit}").Output()
	if err != nil {
		t.Fatalf("release %s is not in this clone (%v); get the whole history: git fetch --tags --unshallow", name, err)
	}
	return strings.TrimSpace(string(out))
}

func moduleRoot(t testing.TB) string {
	t.Helper()
	root, err := lab.ModuleRoot()
	must(t, err)
	return root
}
