package pkicmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/pki"
)

// The directories of the first release have no record.
func TestGuessedRoleIsAWarning(t *testing.T) {
	var warnings strings.Builder
	to := pkiHostCommand{Destination: Destination{Dir: t.TempDir(), Out: t.TempDir(), Validity: time.Hour, Warnings: &warnings}}
	mustPicket(t, "pki", "init", "--dir", to.Dir)
	if door, err := to.isDoor("host-07"); !door || err != nil || warnings.Len() > 0 {
		t.Errorf("a new host: door is %t, %v, %s", door, err, &warnings)
	}
	if err := os.Remove(filepath.Join(to.Dir, pki.FileIssued)); err != nil {
		t.Fatal(err)
	}
	if door, err := to.isDoor("host-07"); !door || err != nil || !strings.Contains(warnings.String(), "--door=false") {
		t.Errorf("without the record: door is %t, %v, %s", door, err, &warnings)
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
	if _, err := parseRevocation(nil, "", imported); err == nil || !strings.Contains(err.Error(), "--serial") {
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
