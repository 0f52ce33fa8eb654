//go:build realhost

package e2e

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/rogpeppe/go-internal/diff"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/scripts/transcript"
)

var update = flag.Bool("update", false, "write down what is said in the sessions of testdata/kubectl")

// commandName finds picket where kubectl says kubectl: in hints.
var commandName = regexp.MustCompile(`(^|[^\w./:-])picket($|[^\w./:-])`)

// person is somebody at a shell who calls a client kubectl, in a namespace of their own.
type person struct {
	client, program, address, namespace string
}

// TestRealCommands: what people type, in the sessions of testdata/kubectl, gets the answers of Kubernetes, from the picket that is built
// here through one host's socket, and from an unmodified kubectl through another one's port.
//
// Of a session NAME.kubectl or NAME.picket only that one is asked; one whose name begins with hosts has the fleet for itself. A command
// belongs where its like are, or in a file of its own. With -update the answers are written down, kubectl's where both are asked: the
// difference to the last ones is to be read before it is committed.
func TestRealCommands(t *testing.T) {
	f := newRealFleet(t, 3, 0, lab.Options{})
	files, err := transcript.Sessions("testdata/kubectl")
	f.Must(err)
	var fleet sync.RWMutex
	busy := make(map[string]*sync.Mutex) // one plays a session at a time: what it makes outside of the namespace has one name
	for _, file := range files {
		busy[file] = &sync.Mutex{}
	}
	for i, p := range []person{
		{"kubectl", labtest.Kubectl(t), "KUBECONFIG=" + f.Hosts[1].Kubeconfig, "judge-one"},
		{"picket", filepath.Join(labtest.Programs(t), "picket"), "PICKET_SOCKET=" + f.Hosts[0].Socket, "judge-two"},
	} {
		f.Run(f.Hosts[i], "", "create", "namespace", p.namespace)
		env := p.shell(t)
		order := slices.Clone(files)
		if i > 0 {
			slices.Reverse(order)
		}
		t.Run(p.client, func(t *testing.T) {
			t.Parallel()
			for _, file := range order {
				name, only, _ := strings.Cut(strings.TrimSuffix(filepath.Base(file), ".txtar"), ".")
				if only != "" && only != p.client {
					continue
				}
				t.Run(name, func(t *testing.T) {
					var others sync.Locker = fleet.RLocker()
					if strings.HasPrefix(name, "hosts") {
						others = &fleet
					}
					others.Lock()
					defer others.Unlock()
					busy[file].Lock()
					defer busy[file].Unlock()
					p.play(t, file, env, *update && (i == 0 || only != ""))
				})
			}
		})
	}
}

// play compares a session with its file, or writes it there.
func (p person) play(t *testing.T, file string, env []string, write bool) {
	t.Helper()
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	got, err := transcript.Play(t.Context(), want, t.TempDir(), env)
	if err != nil {
		t.Fatal(err)
	}
	got = bytes.ReplaceAll(got, []byte(p.namespace), []byte("default"))
	got = commandName.ReplaceAll(got, []byte("${1}kubectl${2}"))
	if write {
		err = os.WriteFile(file, got, 0o644)
	} else if d := diff.Diff("Kubernetes", want, p.client, got); d != nil {
		err = fmt.Errorf("%s", d)
	}
	if err != nil {
		t.Error(err)
	}
}

// shell is the environment of the person's commands.
func (p person) shell(t *testing.T) []string {
	t.Helper()
	home := t.TempDir()
	script := fmt.Sprintf("#!/bin/sh\nexec %s --namespace=%s \"$@\"\n", p.program, p.namespace)
	if err := os.WriteFile(filepath.Join(home, "kubectl"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	// Commands end before their memory is worth collecting: that would be a fifth of what they cost.
	return []string{"HOME=" + home, "PATH=" + home + ":" + os.Getenv("PATH"), "GOGC=off", p.address}
}
