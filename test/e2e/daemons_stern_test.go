//go:build realhost

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
)

// stern prints the logs of all hosts through a door. It skips a container that has no ID in a list or a watch, and reports no error.
func TestRealDaemonsStern(t *testing.T) {
	stern := providedPath(t, "PICKET_STERN", "stern")
	f, door, plain := newDaemonFleet(t)
	args := []string{
		"daemonset/talker", "--kubeconfig", door.Kubeconfig, "--config", os.DevNull, "--cache-dir", t.TempDir(),
		"--template", "{{.NodeName}} {{.PodName}} {{.Message}}\n",
	}
	hasAllHosts := func(out string) error {
		for _, h := range f.Hosts {
			if want := fmt.Sprintf("%s %s hello from %[2]s\n", h.Name, f.awaitRunningPod(h, "talker").Name); !strings.Contains(out, want) {
				return fmt.Errorf("stern's output lacks %q:\n%s", want, labtest.Tail(out, 20))
			}
		}
		return nil
	}
	f.Run(door, talker, "apply", "-f", "-")
	for _, h := range f.Hosts {
		f.awaitText(h, "hello", "logs", f.awaitRunningPod(h, "talker").Name)
	}
	f.Run(door, "", "rollout", "status", "ds/talker")
	f.Must(hasAllHosts(labtest.Exec(t, stern, append(args, "--no-follow")...))) // no retry: the first list must be complete

	out, err := os.Create(filepath.Join(t.TempDir(), "output"))
	f.Must(err)
	defer out.Close()
	follow := exec.CommandContext(t.Context(), stern, args...)
	follow.Stdout, follow.Stderr = out, out
	f.Must(follow.Start())
	t.Cleanup(func() { _ = follow.Wait() }) // the end of the test kills it
	follows := func() error { return hasAllHosts(readFile(t, out.Name())) }
	f.Eventually("stern follows the existing pods", follows)
	f.replacePods(plain, "talker")
	f.Eventually("stern follows a new pod", follows)
}
