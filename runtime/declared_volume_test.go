//go:build realhost

package runtime_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// Images declare with VOLUME where their programs write. There can be written although the container's file system is read-only, the
// image's own files are there, and nothing stays behind; a volume of the pod's takes the place of one that is declared.
func TestDeclaredVolumes(t *testing.T) {
	h := newHost(t)
	volumes := map[string]struct{}{"/data": {}, "/data/deep/new": {}, "relative": {}, "/mine": {}, "/leads/out": {}}
	h.importImage("docker.io/library/volumes:1", runtimetest.Image{Config: v1.Config{Volumes: volumes}, Files: map[string]runtimetest.File{
		"/data/file": {Content: []byte("of the image"), Mode: 0o600}, "/mine/file": {}, "/leads": {Link: h.dir},
	}})
	outside := filepath.Join(h.dir, "out", "secret")
	mine := filepath.Join(h.dir, "mine")
	if err := os.MkdirAll(filepath.Dir(outside), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(outside, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	p := h.newPod()
	c := h.shell(p, "a", `cat /data/file; stat -c ' %a' /data/file; touch /data/x /data/deep/new/x /relative/x; ls /mine /leads/out; touch /x 2>&1`)
	c.Command[2] += "; true"
	c.Image, c.Security.ReadOnlyRootfs = "docker.io/library/volumes:1", true
	c.Mounts = []runtime.Mount{{Source: mine, Destination: "/mine/"}, {Source: mine, Destination: "/data/deep", ReadOnly: false}}
	got := strings.Join(strings.Fields(h.output(c)), " ")
	if want := "of the image 600 /leads/out: /mine: new touch: /x: Read-only file system"; got != want {
		t.Errorf("the container found\n%s, want\n%s", got, want)
	}
	volumesOf := func(pattern string) []string {
		return must(filepath.Glob(filepath.Join(h.config.DataDir, "volumes", pattern)))
	}
	if left := volumesOf("*/*"); len(left) > 0 || !slices.Contains(must(h.PodUIDs(t.Context())), p.UID) {
		t.Errorf("left of the container: %v; the pod is among %v", left, must(h.PodUIDs(t.Context())))
	}
	if err := h.TearDownPod(t.Context(), p); err != nil || len(volumesOf("*")) > 0 {
		t.Errorf("left of the pod: %v, %v", volumesOf("*"), err)
	}
}
