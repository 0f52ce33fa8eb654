//go:build realhost

package runtime_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/runtime"
)

func TestInitForwardsSignalsAndTakesOutput(t *testing.T) {
	h := newHost(t)
	c := h.shell(h.newPod(), "a", `trap "echo reload" HUP; trap "echo flush; exit 0" TERM
		echo direct >/proc/1/fd/1
		(sleep 0.1 &); kill -HUP 1; sleep 0.5
		echo zombies: $(grep -l "^State:.Z" /proc/[0-9]*/status | wc -l)
		kill 1; sleep 5; echo survived`)
	c.Init = true

	if got, want := strings.Join(strings.Fields(h.output(c)), " "), "direct reload zombies: 0 flush"; got != want {
		t.Errorf("the container prints %q, want %q", got, want)
	}
}

func TestLayersOutlastTheirContainersUntilTheyAreRemoved(t *testing.T) {
	h := newHost(t)
	countStart := func(layers string) string {
		c := h.shell(h.newPod(), "a", "printf x >>/starts; cat /starts")
		c.Layers = layers
		return strings.TrimSpace(h.output(c))
	}

	got := []string{countStart("one"), countStart("one"), countStart("two"), countStart("")}
	if err := h.RemoveLayers(t.Context(), func(name string) bool { return name == "one" }); err != nil {
		t.Fatal(err)
	}
	got = append(got, countStart("one"), countStart("two"))

	if got, want := strings.Join(got, " "), "x xx x x x xx"; got != want {
		t.Errorf("the containers have counted %q, want %q", got, want)
	}
	if err := h.RemoveLayers(t.Context(), func(string) bool { return true }); err != nil {
		t.Fatal(err)
	}
}

func TestMountsBelowAReadOnlySource(t *testing.T) {
	h := newHost(t)
	source := filepath.Join(h.dir, "source")
	below := filepath.Join(source, "below")
	if err := os.MkdirAll(below, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", below, "tmpfs", 0, "size=64k"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(below, unix.MNT_DETACH) })

	c := h.shell(h.newPod(), "a", "touch /top/below/file; ls /top/below; touch /all/below/other 2>&1; ls /alone/below")
	c.Mounts = []runtime.Mount{
		{Source: source, Destination: "/top", ReadOnly: true},
		{Source: source, Destination: "/all", ReadOnly: true, RecursiveReadOnly: true},
		{Source: source, Destination: "/alone", ReadOnly: true, WithoutSubmounts: true},
	}
	if got, want := strings.Join(strings.Fields(h.output(c)), " "), "file touch: /all/below/other: Read-only file system"; got != want {
		t.Errorf("the container prints %q, want %q", got, want)
	}
}
