//go:build upgrade

package upgrade

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/agent/fleetlevel"
)

// build is a version of picket that hosts can run.
type build struct {
	name  string
	dir   string // of its programs
	level uint   // the highest fleet level that it supports
}

// has reports whether the build supports the features of a level.
func (b build) has(features fleetlevel.Features) bool { return features.EnabledAt(b.level) }

const root = "../.."

// releases returns those of releases.txt, without their programs.
func releases(t *testing.T) []build {
	t.Helper()
	text, err := os.ReadFile("releases.txt")
	if err != nil {
		t.Fatal(err)
	}
	var builds []build
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) > 0 && fields[0] != "#" {
			var b build
			if _, err := fmt.Sscanf(line, "%s level %d:", &b.name, &b.level); err != nil {
				t.Fatalf("releases.txt: %q does not begin with NAME level NUMBER: %v", line, err)
			}
			builds = append(builds, b)
		}
	}
	if len(builds) == 0 {
		t.Fatal("releases.txt names no release")
	}
	return builds
}

// built returns a release with its programs, which it builds only once.
func (b build) built(t *testing.T) build {
	t.Helper()
	name := b.name
	out, err := exec.Command("git", "rev-parse", "--verify", "--quiet", name+"^{commit}").Output()
	if err != nil {
		t.Fatalf("release %s is not in this clone (%v); get the whole history: git fetch --tags --unshallow", name, err)
	}
	commit := strings.TrimSpace(string(out))
	b.dir = scratch(t, commit)
	if _, err := os.Stat(b.dir); err == nil {
		return b
	}
	tree := t.TempDir()
	run(t, root, "git", "archive", "--output", filepath.Join(tree, "source.tar"), commit)
	run(t, tree, "tar", "-xf", "source.tar")
	built := filepath.Join(tree, "bin")
	compile(t, tree, built, "./cmd/...", "VERSION="+name, "COMMIT="+commit)
	run(t, tree, "cp", "-r", built, b.dir+".new") // a test that is killed leaves no half of it
	if err := errors.Join(os.RemoveAll(b.dir), os.Rename(b.dir+".new", b.dir)); err != nil {
		t.Fatal(err)
	}
	return b
}

// thisSource builds what is to be the next release.
func thisSource(t *testing.T) build {
	t.Helper()
	b := build{name: "this source", dir: scratch(t, "this"), level: fleetlevel.Known}
	compile(t, root, b.dir, "./cmd/...")
	return b
}

// compile builds programs of a source tree into a directory, with the linker flags that its own Makefile makes of variables.
func compile(t *testing.T, tree, dir, programs string, variables ...string) {
	t.Helper()
	flags := run(t, tree, "make", append([]string{"-s", "--eval", "ldflags: ; @echo '$(LDFLAGS)'", "ldflags"}, variables...)...)
	if !strings.Contains(flags, "main.version=") {
		t.Fatalf("the Makefile in %s has no LDFLAGS that set the version: %q", tree, flags)
	}
	run(t, tree, "go", "build", "-ldflags", strings.TrimSpace(flags), "-o", dir+"/", programs)
}

// scratch is a path for what is kept between tests.
func scratch(t *testing.T, name string) string {
	t.Helper()
	dir, err := filepath.Abs(filepath.Join(root, ".scratch", "upgrade"))
	if err == nil {
		err = os.MkdirAll(dir, 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, name)
}

// run runs a command in a directory and returns what it prints.
func run(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
	var said bytes.Buffer
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v: %s", cmd, err, said.Bytes())
	}
	return string(out)
}
