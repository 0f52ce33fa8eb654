//go:build realhost

package faults

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The commands that picket reset prints bring a plain host and a door back with their labels, or remove a host for good.
func TestRealAdviceAfterReset(t *testing.T) {
	f := newQuickFleet(t, 3, 2)
	printed := regexp.MustCompile(`(?m)^    (picket .*)`)
	reset := func(i int) [][]string {
		return printed.FindAllStringSubmatch(f.mustShell(f.Hosts[i], "picket reset --yes"), -1)
	}
	for _, i := range []int{2, 1} {
		node := f.Hosts[i].Name
		f.Run(f.witness, "", "label", "node", node, "rack=r7")
		f.mustShell(f.witness, reset(i)[0][1])
		f.awaitHealth("after the printed join", within)
		if got := f.Run(f.witness, "", "get", "node", node, "-o", "jsonpath={.metadata.labels.rack}"); got != "r7" {
			t.Errorf("%s has lost its label: %q", node, got)
		}
	}
	f.Eventually("the door has all objects", f.checkObjects)
	f.mustShell(f.witness, reset(2)[1][1])
	f.Until("the fleet is healthy without the host", func() bool {
		out, code := f.shell(f.witness, "picket status && picket get nodes")
		return code == 0 && !strings.Contains(out, f.Hosts[2].Name)
	})
}

func TestRealResetKeepsTheUsersFiles(t *testing.T) {
	f := newQuickFleet(t, 1, 1)
	h := f.Hosts[0]
	files := []string{filepath.Join(h.DataDir(), "images/notes.txt"), filepath.Join(h.DataDir(), "seccomp/app.json")}
	for _, path := range files {
		f.Must(os.MkdirAll(filepath.Dir(path), 0o700))
		f.Must(os.WriteFile(path, nil, 0o600))
	}

	f.mustShell(h, "picket reset --yes")
	for _, path := range files {
		if _, err := os.Stat(path); err != nil {
			t.Errorf("the user's file is gone: %v", err)
		}
	}
}
