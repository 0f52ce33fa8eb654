package pkicmd

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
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

// A fleet refuses a host's certificate only once it knows a newer one, and certificates have whole seconds.
func TestReissuedCertificateIsNewer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet, out := filepath.Join(t.TempDir(), "fleet"), t.TempDir()
		mustPicket(t, "pki", "init", "--dir", fleet)
		for range 2 {
			mustPicket(t, "pki", "host", "host-01", "--address=10.0.0.1", "--dir", fleet, "--out", out, "--force")
			mustPicket(t, "pki", "door", "host-01", "--address=10.0.0.1", "--dir", fleet)
		}

		records, err := pki.ReadIssued(fleet)
		records = slices.DeleteFunc(records, func(r pki.IssuedRecord) bool { return r.Kind != pki.IssuedHost })
		if err != nil || len(records) != 4 {
			t.Fatalf("%d certificates are recorded: %v", len(records), err)
		}
		for i, r := range records[1:] {
			if !r.NotBefore.After(records[i].NotBefore) {
				t.Errorf("the certificate of `%s` is not newer than the one before", r.Command)
			}
		}
	})
}
