package packaging

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The changelog has the version. Source that comes after a release is a prerelease of the next patch.
func TestVersion(t *testing.T) {
	script, err := os.ReadFile("../scripts/version")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	shell := func(commands string) string {
		t.Helper()
		cmd := exec.Command("sh", "-ec", commands)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "GIT_AUTHOR_NAME=a", "GIT_AUTHOR_EMAIL=a", "GIT_COMMITTER_NAME=a", "GIT_COMMITTER_EMAIL=a", "GIT_COMMITTER_DATE=2026-01-02T03:04:05+0100")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", commands, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	if err := os.Mkdir(filepath.Join(dir, "scripts"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "scripts", "version"), script, 0o755); err != nil {
		t.Fatal(err)
	}
	shell("printf '# Changelog\\n## 0.9.0\\n## 2026-01-01\\n' >CHANGELOG.md && test $(scripts/version) = v0.9.0")
	shell("git init --quiet && git add . && git commit --quiet --message one")
	for _, c := range []struct{ change, want string }{
		{"true", "v0.9.0"},
		{"git tag v0.9.0", "v0.9.0"},
		{"git commit --quiet --allow-empty --message two && git tag other", "v0.9.1-0.20260102020405-COMMIT"},
		{"git tag --delete v0.9.0 && sed -i '1a ## Unreleased' CHANGELOG.md && git commit --quiet --all --message three", "v0.9.1-0.20260102020405-COMMIT"},
		{"sed -i s/Unreleased/0.10.0/ CHANGELOG.md && git commit --quiet --all --message four", "v0.10.0"},
		{"echo >>scripts/version", "v0.10.0-0.20260102020405-COMMIT+dirty"},
		{"git tag v0.10.0", "v0.10.1-0.20260102020405-COMMIT+dirty"},
	} {
		shell(c.change)
		if got, want := shell("scripts/version"), strings.ReplaceAll(c.want, "COMMIT", shell("git rev-parse --short=12 HEAD")); got != want {
			t.Errorf("after %s: %s, want %s", c.change, got, want)
		}
	}
}

// An installation from git takes the collection's version from galaxy.yml.
func TestCollectionHasTheVersionOfTheLastRelease(t *testing.T) {
	const script = `version=$(sed -En '/^## [0-9]+\.[0-9]+\.[0-9]+$/{s/^## //p;q}' ../CHANGELOG.md); grep -x "version: $version" ../deploy/ansible/galaxy.yml`
	if err := exec.Command("sh", "-c", script).Run(); err != nil {
		t.Errorf("deploy/ansible/galaxy.yml does not have the newest version of CHANGELOG.md: %v", err)
	}
}
