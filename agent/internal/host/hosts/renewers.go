package hosts

import (
	"fmt"
	"slices"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// FindRenewers returns the hosts that can renew certificates now. A fleet without such hosts is not an error.
func (m *Manager) FindRenewers() (doors []string, err error) {
	trusted := map[string]error{}
	for name, n := range m.Nodes {
		by := n.Report.Certificates.Renews
		if by == "" || (n != m.Node && !(m.InFleet(name) && m.Members[name].Alive)) {
			continue
		}
		if _, asked := trusted[by]; !asked {
			trusted[by] = m.TrustedByAll(by)
		}
		if trusted[by] == nil {
			doors = append(doors, name)
		} else {
			err = trusted[by]
		}
	}
	if len(doors) > 0 {
		err = nil
	}
	return doors, err
}

// HasRenewer reports whether any host of the fleet has a renewal key, or may have one.
func (m *Manager) HasRenewer() bool {
	for name, n := range m.Nodes {
		if m.InFleet(name) && (n.Report.Certificates.Renews != "" || !n.Report.IsKnown()) {
			return true
		}
	}
	return false
}

// TrustedByAll returns an error while any host, even an unreachable host, does not trust an authority and would refuse its certificates.
// An unreachable managed host does not count: it fetches ca.crt when it returns. Nor does a plain host that joined with a token, whatever it
// reports: it fetches ca.crt too, and the holder of a token must not be able to stop renewals.
func (m *Manager) TrustedByAll(authority string) error {
	var missing []string
	for name, n := range m.Nodes {
		follows := n.Report.Certificates.ManagedKey != "" && n != m.Node && !m.Members[name].Alive
		if !m.InFleet(name) || follows || slices.Contains(n.Report.Certificates.Authorities, authority) {
			continue
		}
		if n == m.Node || pki.TokenOf(m.Fleet.Roster.Certificate(name)) == "" {
			missing = append(missing, name)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	slices.Sort(missing)
	return fmt.Errorf("the CA %s, which renews certificates, is missing from %s on %s: copy the fleet's %[2]s there, or remove hosts that are "+
		"permanently gone with picket delete node",
		authority, pki.FileCA, daemonset.Named(missing))
}
