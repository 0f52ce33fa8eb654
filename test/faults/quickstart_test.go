//go:build realhost

package faults

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// quickFleet is a fleet from picket init and picket join, with the CA directory and backups in the lab's directory.
type quickFleet struct {
	*fleet
	doors   []*lab.Host
	version int // of the Secrets
}

func newQuickFleet(t *testing.T, hosts, doors int) *quickFleet {
	starting <- struct{}{}
	defer func() { <-starting }()
	f := &quickFleet{fleet: &fleet{Fleet: labtest.NewFleet(t, hosts, lab.Options{
		Standalone: func(int) bool { return true },
	})}}
	first := f.Hosts[0]
	f.Timeout, f.doors, f.witness, f.affected = 2*time.Minute, f.Hosts[:doors], first, f.Hosts[hosts-1]
	f.Must(f.Start(t.Context()))
	token := f.Run(first, "", "init", "--dir="+f.Dir+"/picket-fleet", "--address="+first.Address.String(), "-o", "jsonpath={.token}")
	for _, h := range f.Hosts[1:] {
		f.Run(h, "", "join", token)
	}
	for _, h := range f.doors[1:] {
		f.mustShell(first, fmt.Sprintf("picket pki door %s --address=%s --dir=picket-fleet | ssh %[1]s picket join -", h.Name, h.Address))
	}
	f.apply(web)
	f.mustShell(first, "age-keygen -o backup.key && picket create secret generic unused && picket rollout status ds/web")
	f.change()
	f.awaitHealth("in a new fleet", within)
	return f
}

// change writes the next version of the Secrets, waits for the doors' snapshots, and takes a backup.
func (f *quickFleet) change() {
	f.version++
	f.mustShell(f.witness, fmt.Sprintf(`for name in web unused; do picket patch secret $name -p '{"data":{"token":"MD%02d"}}'; done &&
		picket create configmap change-%[1]d`, f.version))
	f.Eventually("all hosts have the change", f.checkObjects)
	for _, h := range f.doors {
		f.Until(h.Name+" has a snapshot", func() bool {
			files, _ := filepath.Glob(h.DataDir() + "/snapshots/*.snapshot")
			return slices.ContainsFunc(files, func(path string) bool {
				text, _ := os.ReadFile(path)
				return bytes.Contains(text, fmt.Appendf(nil, `/change-%d"`, f.version))
			})
		})
	}
	f.mustShell(f.witness, "picket backup fleet.backup --recipient=$(age-keygen -y backup.key)")
}

// checkObjects returns an error unless all running hosts have the current version of all objects that they should have.
func (f *quickFleet) checkObjects() error {
	for _, h := range f.running() {
		names, want := []string{"ds/web", "secret/web"}, fmt.Sprintf("MD%02d", f.version)
		if slices.Contains(f.doors, h) {
			names, want = append(names, "secret/unused", fmt.Sprint("configmap/change-", f.version)), want+" "+want
		}
		if got, err := f.Try(h, "", append([]string{"get", "-o", "jsonpath={.items[*].data.token}"}, names...)...); err != nil || got != want {
			return errors.Join(fmt.Errorf("%s has the versions %q, want %q", h.Name, got, want), err)
		}
	}
	return nil
}

func (f *quickFleet) containers(hosts ...*lab.Host) (ids string) {
	for _, h := range hosts {
		ids += f.Run(h, "", "get", "pods", "--field-selector=spec.nodeName="+h.Name, "-o", "jsonpath={..containerID} ")
	}
	return ids
}

// repairByAdvice runs the commands that status prints, until the fleet has been complete and healthy for quiet. It fails the test if
// objects are missing while no host reports a problem. It returns the number of commands.
func (f *quickFleet) repairByAdvice(quiet time.Duration) (commands int) {
	const mostCommands = 6
	for began, lastProblem := time.Now(), time.Now(); ; time.Sleep(2 * pollEvery) {
		var trouble error
		for _, h := range slices.Compact([]*lab.Host{f.affected, f.witness}) {
			if s := f.status(h); f.healthy(s) != nil {
				trouble = fmt.Errorf("%s: %s", h.Name, s)
				if s.code != 0 {
					lastProblem = time.Now()
				}
				if commands < mostCommands && f.follow(h) {
					commands, lastProblem = commands+1, time.Now()
					break
				}
			}
		}
		if time.Since(lastProblem) >= quiet {
			if err := errors.Join(trouble, f.checkObjects()); err != nil {
				f.T.Fatalf("picket status exits 0, but: %v", err)
			}
			return commands
		}
		if trouble != nil && time.Since(began) > 2*within {
			f.T.Fatalf("%d printed commands have not repaired the fleet: %v", commands, trouble)
		}
	}
}
