package fleet

import (
	"fmt"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/picketd/picket/internal/pki"
)

// CertifiedFleet returns the name of the fleet in a host's certificate; "" if that is not a valid cluster.name.
func CertifiedFleet(id *pki.Identity) string {
	if name := id.Given().Issuer.CommonName; len(validation.IsDNS1123Label(name)) == 0 {
		return name
	}
	return ""
}

// FleetMismatch returns an error if cluster.name contradicts the certificates and so prevents this host from joining. A fleet whose hosts
// all have that name works, and so does a fleet of one that an older release has created.
func (f *Connection) FleetMismatch() error {
	id, name := f.Identity(), f.Settings.Name
	certified := CertifiedFleet(id)
	if !f.Settings.NameConfigured || certified == name || certified == "" || (!f.Settings.SeeksOthers && id.InitialLevel() == 0) || len(f.Roster.All()) > 1 {
		return nil
	}
	return fmt.Errorf("cluster.name is %s, but the certificates in %s are for the fleet %s, and no other host was found: remove cluster.name from %s and restart picketd; "+
		"if the other hosts have cluster.name %[1]s too, check that they can be reached", name, f.Settings.PKIDir, certified, f.Settings.ConfigFile)
}
