//go:build realhost

package recipes

import (
	"crypto/rand"
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/testkit/fleetlimit"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// The other two ways to create a fleet are tested in packaging and test/ansible.
func TestRealNewFleet(t *testing.T) {
	t.Run("picket pki", func(t *testing.T) {
		t.Parallel()
		f := newFleet(t)
		f.checkNewFleet(f.create(), f.hosts, f.plain)
	})
	t.Run("a week after the certificates", func(t *testing.T) {
		t.Parallel()
		f := newFleet(t)
		f.certify(time.Now().Add(-7 * 24 * time.Hour))
		f.start(f.hosts...)
		f.checkNewFleet("", f.hosts, f.plain)
	})
	t.Run("make run", func(t *testing.T) {
		t.Parallel()
		fleetlimit.Hold(t)
		s, l, output := makeRun(t)
		s.run(fmt.Sprintf("picket pki user ana --role=admin --server=%s:9746 --dir=%s/pki --out=ana.kubeconfig", l.Hosts[1].Address, l.Dir))
		s.checkNewFleet(output, l.Hosts, nil)
	})
}

// certify writes what picket pki would have written at another time.
func (f *fleet) certify(at time.Time) {
	f.t.Helper()
	authority, keys, err := pki.InitFleet(f.path("picket-fleet"), "prod", fleetlevel.Known, at)
	f.must(err)
	for _, h := range f.hosts {
		pair, err := authority.IssueHost(pki.Host{Node: h.Name, Addresses: []string{h.Address.String()}, Door: h != f.plain}, at)
		f.must(err)
		f.must(pki.HostKit{CA: authority.TrustedPEM(), Pair: pair, Gossip: keys}.Write(f.path("hosts/"+h.Name), false))
	}
	pair, err := authority.IssueUser(pki.User{Name: "ana", Role: pki.Admin}, at)
	f.must(err)
	f.write("ana.kubeconfig", string(pki.Kubeconfig(f.addressed("https://10.0.0.2:9746"), authority.TrustedPEM(), pair, "prod", "ana")))
}

// makeRun runs the program of make run in a directory that has what it needs of a checkout.
func makeRun(t *testing.T) (s shell, l *lab.Lab, output string) {
	t.Helper()
	s = newShell(t)
	if out, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", s.path("bin/run"), "../../scripts/run").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	configs, err := filepath.Abs("../../configs")
	s.must(err)
	checkout := t.TempDir()
	t.Cleanup(func() { s.run("cd " + checkout + " && run fleet-down") })
	output = s.run(fmt.Sprintf("cd %s && ln -s %s bin && ln -s %s configs && run", checkout, labtest.Programs(t), configs))
	dir, err := filepath.EvalSymlinks(filepath.Join(checkout, ".scratch/fleet"))
	s.must(err)
	l, err = lab.Open(dir)
	s.must(err)
	return s, l, output
}

// checkNewFleet checks that a fleet protects its first Secret, revokes ana.kubeconfig, and does not mention levels. output is what its creation
// has printed. The first host is a door; plain may be nil.
func (s shell) checkNewFleet(output string, hosts []*lab.Host, plain *lab.Host) {
	s.t.Helper()
	door, password, marker := s.on(hosts[0]), rand.Text(), rand.Text()
	output += door.run("picket create secret generic login --from-literal=password=" + password)
	door.run("picket create namespace later && picket annotate namespace later marker=" + marker)
	for _, h := range hosts {
		s.until(Search(marker, h.Dir), h.DataDir()) // the search works, and the host has saved a later write
	}
	s.checkDisks(password, hosts)
	if plain != nil {
		s.contains(s.on(plain).exits(1, "picket get secret login"), "not found")
	}

	s.run("picket --kubeconfig=ana.kubeconfig get secret login")
	output += door.run("picket pki revoke ana")
	s.isRefused("ana.kubeconfig")

	for _, h := range hosts {
		s.on(h).until("picket status", "Nothing is wrong")
		output += s.on(h).run("picket status && picket get events -A") + "\n" + h.Log()
	}
	for _, line := range LevelMentions(output) {
		s.t.Errorf("the user of a new fleet reads: %s", line)
	}
}
