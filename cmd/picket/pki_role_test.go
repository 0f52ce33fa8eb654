package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/cluster/pki"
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

// The directories of the first release have no record.
func TestGuessedRoleIsAWarning(t *testing.T) {
	var warnings strings.Builder
	to := pkiHostCommand{destination: destination{dir: t.TempDir(), out: t.TempDir(), validity: time.Hour, warnings: &warnings}}
	mustPicket(t, "pki", "init", "--dir", to.dir)
	if door, err := to.isDoor("host-07"); !door || err != nil || warnings.Len() > 0 {
		t.Errorf("a new host: door is %t, %v, %s", door, err, &warnings)
	}
	if err := os.Remove(filepath.Join(to.dir, pki.FileIssued)); err != nil {
		t.Fatal(err)
	}
	if door, err := to.isDoor("host-07"); !door || err != nil || !strings.Contains(warnings.String(), "--door=false") {
		t.Errorf("without the record: door is %t, %v, %s", door, err, &warnings)
	}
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

// Browsers import a file that is encrypted. Its certificate is revoked by the number that was printed with it.
func TestRevokeForBrowser(t *testing.T) {
	fleet, imported := filepath.Join(t.TempDir(), "fleet"), filepath.Join(t.TempDir(), "ana.p12")
	mustPicket(t, "pki", "init", "--dir", fleet)
	out, err := picket("pki", "user", "ana", "--role", "viewer", "--browser", "--server", "host-01:9748", "--dir", fleet, "--out", imported)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := parseRevocation(nil, "", imported); err == nil || !strings.Contains(err.Error(), "--serial") {
		t.Errorf("by its file: %v", err)
	}
	issued, err := pki.ReadIssued(fleet)
	if err != nil {
		t.Fatal(err)
	}
	if want := "picket pki revoke --serial=" + issued[len(issued)-1].Serial + "\n"; !strings.Contains(out, want) {
		t.Errorf("%s\nhas no %s", out, want)
	}
}
