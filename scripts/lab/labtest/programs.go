package labtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/scripts/lab"
)

// Programs returns the directory of picketd, picket and picket-logger: those of the release that PICKET_RELEASE names, or lab.Programs.
func Programs(t testing.TB) string {
	t.Helper()
	if name := os.Getenv("PICKET_RELEASE"); name != "" {
		return Release(t, name)
	}
	dir, err := lab.Programs()
	must(t, err)
	return dir
}

// kubectl must know its version, or it would warn of every server.
var buildKubectl = sync.OnceValues(func() (string, error) {
	const stamp = "-X k8s.io/component-base/version."
	return lab.Build("kubectl", "./scripts/kubectl", stamp+"gitVersion=v1.38.0", stamp+"gitMajor=1", stamp+"gitMinor=38")
})

// Kubectl returns the path of an unmodified kubectl. The first call builds it.
func Kubectl(t testing.TB) string {
	t.Helper()
	dir, err := buildKubectl()
	must(t, err)
	return filepath.Join(dir, "kubectl")
}

// Release returns the directory of the programs of a tag or commit. The first call builds them.
func Release(t testing.TB, name string) string {
	t.Helper()
	return buildOnce(t, "releases", name, func(tree, dir string) {
		Extract(t, name, tree)
		Compile(t, tree, dir, "./cmd/...", "VERSION="+name, "COMMIT="+commitOf(t, name))
	})
}

// ReleasePackage returns the path of the Debian package of a commit, with the version that the commit's own build gives it.
func ReleasePackage(t testing.TB, name string) string {
	t.Helper()
	const script = `git clone --quiet --no-checkout . "$1/clone"; cd "$1/clone"; git checkout --quiet "$0"
		make packages ARCHS=$(go env GOARCH) LAPTOPS=; cp dist/*.deb "$2/picket.deb"`
	return filepath.Join(buildOnce(t, "packages", name, func(work, dir string) {
		Output(t, moduleRoot(t), "sh", "-ec", script, commitOf(t, name), work, dir)
	}), "picket.deb")
}

// buildOnce returns a directory in the user's cache for a tag or commit. If it is missing, build fills it, and can use an empty work directory.
func buildOnce(t testing.TB, kind, name string, build func(work, dir string)) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	must(t, err)
	parent := filepath.Join(cache, "picket", kind)
	dir := filepath.Join(parent, name+"-"+commitOf(t, name))
	if file.Exists(dir) { // also in a machine whose cache is read-only
		return dir
	}
	must(t, os.MkdirAll(parent, 0o755))
	lock, err := os.Create(dir + ".lock")
	must(t, err)
	defer lock.Close()
	must(t, unix.Flock(int(lock.Fd()), unix.LOCK_EX))
	if file.Exists(dir) { // another test has built it meanwhile
		return dir
	}
	partial, err := os.MkdirTemp(parent, "partial-")
	must(t, err)
	defer func() { must(t, os.RemoveAll(partial)) }()
	build(t.TempDir(), partial)
	must(t, os.Rename(partial, dir))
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
	Output(t, tree, "env", "CGO_ENABLED=0", "GOGC=400", "go", "build", "-ldflags", strings.TrimSpace(flags), "-o", dir+"/", packages)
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
