//go:build realhost

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/scripts/lab"
)

// Hosts join at once with one token. Then the authority and the gossip key are replaced with the commands that picket prints, while one
// host is down. Two hosts join, or 30 with PICKET_SOAK=1.
func TestRealJoinedHostsFollowRotations(t *testing.T) {
	joining := 2
	if os.Getenv("PICKET_SOAK") != "" {
		joining = 30
	}
	f := newRealFleet(t, 0, 1+joining, lab.Options{Standalone: func(int) bool { return true }})
	f.Must(f.Start(t.Context()))
	door, down, dir := f.Hosts[0], f.Hosts[joining], filepath.Join(t.TempDir(), "fleet")
	token := f.Run(door, "", "init", "--cluster=prod", "--dir="+dir, "--address="+door.Address.String(), "-o", "jsonpath={.token}")
	began := time.Now()
	var joins errgroup.Group
	for _, h := range f.Hosts[1:] {
		joins.Go(func() error { return withOutput(h.Picket(t.Context(), "join", token, "--timeout=5m").CombinedOutput()) })
	}
	f.Must(joins.Wait())
	t.Logf("%d hosts have joined and are Ready after %s", joining, time.Since(began).Round(100*time.Millisecond))

	f.Run(door, fleetWeb, "apply", "-f", "-")
	f.Run(door, "", "rollout", "status", "daemonset/web")
	containers := func() (ids []string) {
		for _, h := range f.Hosts {
			ids = append(ids, f.Run(h, "", "get", "pods", "--field-selector=spec.nodeName="+h.Name, "-o", "jsonpath={..containerID} {..restartCount}"))
		}
		return ids
	}
	before, oldCA := containers(), readFile(t, filepath.Join(dir, pki.FileCA))
	f.Until("the door knows that the last host follows rotations", func() bool {
		time.Sleep(time.Second / 2)
		return strings.Contains(f.Run(door, "", "get", "node", down.Name, "-o", "json"), pki.AnnotationManagedKey)
	})
	f.Must(down.Kill())
	f.Run(door, "", "wait", "node", down.Name, "--for=condition=Ready=Unknown", "--timeout=50s")

	began = time.Now()
	flags := []string{"--dir=" + dir, "--kubeconfig=" + filepath.Join(dir, "admin.kubeconfig")}
	f.followInstructions(door, down, append([]string{"pki", "rotate-ca", "--begin"}, flags...))
	f.followInstructions(door, down, append([]string{"pki", "gossip-key"}, flags...))
	t.Logf("both rotations took %s", time.Since(began).Round(100*time.Millisecond))

	began = time.Now()
	f.Must(down.Start(t.Context()))
	f.Until("nothing is wrong", func() bool {
		time.Sleep(time.Second / 2)
		_, err := f.Try(door, "", "status", flags[1])
		return err == nil && f.ready([]*lab.Host{down}, len(f.Hosts))
	})
	t.Logf("the host that was down is Ready after %s", time.Since(began).Round(100*time.Millisecond))
	for _, h := range f.Hosts {
		for _, name := range []string{pki.FileCA, pki.FileGossipKeys} {
			if text := readFile(t, filepath.Join(h.Dir, "pki", name)); text != readFile(t, filepath.Join(dir, name)) || strings.Contains(text, oldCA) {
				t.Errorf("%s of %s is outdated", name, h.Name)
			}
		}
	}
	if after := containers(); !slices.Equal(before, after) {
		t.Errorf("the containers were %q, and are %q", before, after)
	}
}

func withOutput(output []byte, err error) error {
	if err != nil {
		return fmt.Errorf("%w: %s", err, output)
	}
	return nil
}

// followInstructions runs a command, and the commands that it prints, until none is left.
func (f *realFleet) followInstructions(door, down *lab.Host, first []string) {
	f.T.Helper()
	const most = 12
	printed := regexp.MustCompile(`(?m)^  picket (.*)$`)
	var out string
	queue := [][]string{first}
	for i := 0; i < len(queue); i++ {
		out = f.Run(door, "", queue[i]...)
		f.T.Logf("picket %s\n%s", strings.Join(queue[i], " "), out)
		if i == most || queue[i][1] != "user" && strings.Contains(strings.ToLower(out), "copy") {
			f.T.Fatal("the rotation needs help")
		}
		for _, match := range printed.FindAllStringSubmatch(out, -1) {
			if queue[i][1] != "user" {
				queue = append(queue, strings.Fields(match[1]))
			}
		}
	}
	if !strings.Contains(out, "will be updated when they return: "+down.Name) {
		f.T.Errorf("%s is not listed as down", down.Name)
	}
}
