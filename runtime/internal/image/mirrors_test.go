package image

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func writeFile(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

// The default hostsDir follows the config_path of the containerd that runs, also when the file changes.
func TestContainerdConfigPath(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "config.toml")
	writeFile(t, dir+"/conf.d/a.toml", "[plugins.'io.containerd.cri.v1.images'.registry]\nconfig_path = '/imported'")
	h := &hostDirs{dir: defaultHostsDir, address: containerdRunAs(t, []string{"--log-level", "info", "--config", file})}
	for _, c := range []struct{ config, want, problem string }{
		{"[plugins.cri.registry]\nconfig_path = '/v1'", defaultHostsDir + ":/v1", ""},
		{"version = 2\n[plugins.'io.containerd.grpc.v1.cri'.registry]\nconfig_path = '/a:/b'", defaultHostsDir + ":/a:/b", ""},
		{"version = 3\n[plugins.'io.containerd.cri.v1.images'.registry]\nconfig_path = '/a:" + defaultHostsDir + "'", "/a:" + defaultHostsDir, ""},
		{"[plugins.'io.containerd.transfer.v1.local']\nconfig_path = '/t'", defaultHostsDir + ":/t", ""},
		{"imports = ['conf.d/*.toml', 'config.toml']", defaultHostsDir + ":/imported", ""},
		{"\npassword = hunter2", defaultHostsDir + ":/imported", "config.toml:2"}, // the last readable settings stay
		{"version = 2", defaultHostsDir + ":" + dockerHostsDir, ""},
		{"[plugins.cri.registry.mirrors.'a.example']\nendpoint = ['b.example']", defaultHostsDir + ":" + dockerHostsDir, "registry.mirrors"},
	} {
		writeFile(t, file, c.config)
		roots, problems := h.searchRoots()
		text := fmt.Sprint(problems)
		if strings.Join(roots, ":") != c.want || (len(problems) > 0) != (c.problem != "") || !strings.Contains(text, c.problem) || strings.Contains(text, "hunter2") {
			t.Errorf("%s:\ngot %v and %s, want %s and %q", c.config, roots, text, c.want, c.problem)
		}
	}
	if roots, _ := (&hostDirs{dir: "/own", address: h.address}).searchRoots(); !slices.Equal(roots, []string{"/own"}) {
		t.Errorf("with another hostsDir: %v", roots)
	}
}

func TestFirstRootWithTheRegistry(t *testing.T) {
	first, second := t.TempDir(), t.TempDir()
	for _, dir := range []string{first + "/a.example", second + "/a.example", second + "/b.example"} {
		writeFile(t, dir+"/hosts.toml", "")
	}
	for registry, want := range map[string]string{"a.example": first + "/a.example", "b.example": second + "/b.example", "c.example": ""} {
		if got, _ := findIn([]string{first, second})(registry); got != want {
			t.Errorf("%s: got %q, want %q", registry, got, want)
		}
	}
}
