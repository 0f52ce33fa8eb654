package main

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

func TestReissuedCertificateKeepsTheRole(t *testing.T) {
	dir := t.TempDir()
	fleet := filepath.Join(dir, "fleet")
	mustPicket(t, "pki", "init", "--dir", fleet)
	expect := func(step string, door bool, out string, flags ...string) {
		t.Helper()
		out = filepath.Join(dir, out)
		mustPicket(t, append([]string{"pki", "host", "host-07", "--address=10.0.0.7", "--dir", fleet, "--out", out}, flags...)...)
		id, err := pki.ReadIdentity(out, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		if id.Door() != door {
			t.Errorf("%s: door is %t", step, id.Door())
		}
	}
	expect("a new host", true, "a")
	expect("made a plain host", false, "a", "--force", "--door=false")
	expect("replaced", false, "a", "--force")
	expect("renewed", false, "a", "--renew-before=720h")
	expect("issued into another directory", false, "b")
	expect("made a door there", true, "b", "--force", "--door=true")
	expect("replaced where the files are outdated", true, "a", "--force")
	expect("made a plain host again", false, "a", "--force", "--door=false")
	if err := os.Remove(filepath.Join(fleet, pki.FileIssued)); err != nil {
		t.Fatal(err)
	}
	expect("replaced without the record", false, "a", "--force")
}

func TestOnlyTheAuthorityOfANewFleetSetsALevel(t *testing.T) {
	for flag, want := range map[string]uint{"--existing-fleet=false": fleetlevel.Known, "--existing-fleet": 0} {
		fleet, host := t.TempDir(), t.TempDir()
		mustPicket(t, "pki", "init", "--dir", fleet, flag)
		mustPicket(t, "pki", "renewer", "--dir", fleet)
		mustPicket(t, "pki", "host", "host-01", "--address=10.0.0.1", "--dir", fleet, "--out", host)
		id, err := pki.ReadIdentity(host, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		if got := id.InitialLevel(); got != want {
			t.Errorf("%s: a new fleet starts at level %d, want %d", flag, got, want)
		}
	}
}
