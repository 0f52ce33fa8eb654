package admission

import (
	"crypto/ed25519"
	"crypto/x509"
	"crypto/x509/pkix"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
)

func TestWhoMayHaveAName(t *testing.T) {
	issued, key := time.Unix(1e9, 0), ed25519.PublicKey("applicant")
	plain, own := &x509.Certificate{NotBefore: issued}, &x509.Certificate{NotBefore: issued, PublicKey: key}
	ofDoor := &x509.Certificate{NotBefore: issued, Subject: pkix.Name{Organization: []string{pki.GroupDoors}}}
	shared, reinstall, ephemeral := join.Grant{}, join.Grant{Reinstall: true}, join.Grant{Ephemeral: true}
	named := join.Grant{ID: "named", Host: "web", Created: issued.Add(24 * time.Hour)}
	for _, c := range []struct {
		what    string
		name    nameState
		grant   join.Grant
		refusal string
	}{
		{"a new name", nameState{}, shared, ""},
		{"a token for another name", nameState{}, join.Grant{Host: "db"}, "is for host db"},
		{"a reserved name", nameState{reservedBy: "named"}, shared, "reserved for token named"},
		{"a reserved name, with its token", nameState{reservedBy: "named"}, named, ""},
		{"restricted labels", nameState{restricted: true}, reinstall, "its Node has labels"},
		{"the address of a door", nameState{addressOf: "gate"}, named, "address of the door gate"},
		{"a lost host", nameState{cert: plain, lost: true}, shared, "already has a host"},
		{"a lost host, reinstalled", nameState{cert: plain, lost: true}, reinstall, ""},
		{"a host that has just failed", nameState{cert: plain}, reinstall, "within the last minute"},
		{"a running host", nameState{cert: plain, alive: true}, named, "is running"},
		{"a retry", nameState{cert: own, alive: true}, shared, ""},
		{"a retry of a deleted host", nameState{cert: own, state: cluster.RosterDeleted}, reinstall, "was deleted"},
		{"a lost door", nameState{cert: ofDoor, lost: true}, named, "belongs to a door"},
		{"a deleted door", nameState{cert: ofDoor, state: cluster.RosterDeleted}, named, ""},
		{"a spent token", nameState{cert: plain}, join.Grant{ID: "old", Host: "web", Created: issued}, "single-use"},
		{"a permanent host that has left", nameState{cert: plain, state: cluster.RosterLeft}, ephemeral, "permanent host"},
		{"an ephemeral host that has left", nameState{cert: plain, state: cluster.RosterLeft, ephemeral: true}, ephemeral, ""},
	} {
		c.name.known = c.name.cert != nil
		err := c.name.check(applicant{name: "web", key: key, grant: c.grant})
		if (err == nil) != (c.refusal == "") || !strings.Contains(errorText(err), c.refusal) {
			t.Errorf("%s: got %v, want %q", c.what, err, c.refusal)
		}
	}
}
