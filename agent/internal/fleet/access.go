package fleet

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

// Certificates can be withdrawn before they expire: a host's by a newer one or by its deletion, a user's by a revocation.

const (
	// ExpiredFor is how long objects stay valid after their signer's certificate has expired: clocks differ.
	ExpiredFor = 24 * time.Hour
	// maxClockSkew is the tolerated difference between the clocks of a door and of the machine with the authority.
	maxClockSkew = time.Hour
)

// CallerOf returns the host that sent a request.
func (f *Connection) CallerOf(r *http.Request) (string, error) {
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return "", errors.New("only the agents of other hosts may use this endpoint")
	}
	by, err := f.Peers.Caller(r.TLS.VerifiedChains[0][0])
	return by.Node, err
}

// CheckAnnounced returns an error unless the roster has a certificate, or one that differs only by a renewal or a reissue. Any other must
// not be extended or get keys: its holder has no Node that an administrator could see and delete.
func CheckAnnounced(roster *cluster.Roster, cert *x509.Certificate) error {
	node := cert.Subject.CommonName
	if known := roster.Certificate(node); known == nil || pki.KeySum(known) != pki.KeySum(cert) || !pki.Issued(known).Equal(pki.Issued(cert)) {
		return fmt.Errorf("%s has not joined the fleet with this certificate yet: check that its gossip reaches a door", node)
	}
	return nil
}

// withdrawsAccess reports whether an object takes effect even if it cannot be saved: a revocation, and the removal of a deleted host's
// labels, which decide about its Secrets.
func withdrawsAccess(o cluster.Object) bool {
	if !o.Deleted {
		node := readEphemeralNode(o)
		return objects.IsRevocation(o.Key) || (node != nil && nodes.IsCleared(node))
	}
	ref, err := objects.RefOf(o.Key)
	return err == nil && ref.Kind == manifest.KindNode
}

// Level returns the fleet level that is in effect, which decides about features. It is safe for concurrent use.
func (f *Connection) Level() uint { return max(f.StoredLevel(), fleetlevel.Lowest) }

// StoredLevel returns the level that a door has stored; 0 if this host has none. It is safe for concurrent use.
func (f *Connection) StoredLevel() uint { return uint(f.level.Load()) }

// RaiseLevel applies a stored fleet level, unless a higher level is stored. Only the loop calls it after Open.
func (f *Connection) RaiseLevel(level uint) { f.level.Store(uint32(max(f.StoredLevel(), level))) }

// GuardsLabels returns the value of nodes.Node.Guarded. It follows the stored level, because the write that raises a fleet from the first
// release also stores the restricted labels of its hosts.
func (f *Connection) GuardsLabels() bool { return f.StoredLevel() >= fleetlevel.Guarded }

// RefuseSigner returns why objects that a host has signed with a certificate are refused, for cluster.Seal.
func (f *Connection) RefuseSigner(by cluster.Signer) error {
	switch {
	case f.Roster.Replaced(by.Node, time.Unix(by.Issued, 0)):
		return fmt.Errorf("it was signed by %s with a certificate that has since been replaced", by.Node)
	case time.Since(time.Unix(by.Expires, 0)) > ExpiredFor:
		return fmt.Errorf("it was signed by %s with a certificate that has expired", by.Node)
	}
	return nil
}

// refuseNotices returns why the notices of a door about other hosts are refused, for cluster.Roster.
func (f *Connection) refuseNotices(by cluster.Signer) error {
	if f.Roster.Refused(by.Node, time.Unix(by.Issued, 0)) {
		return fmt.Errorf("%s was deleted", by.Node)
	}
	return f.RefuseSigner(by)
}

// RefuseCaller returns why the certificate of a caller is not accepted, for api.Options.Refuse.
func (f *Connection) RefuseCaller(ctx context.Context, chain []*x509.Certificate, open bool) error {
	if open {
		f.CatchUp.Trigger()
	} else {
		f.CatchUp.Wait(ctx, cluster.UpToDate)
	}
	cert := chain[0]
	switch host := slices.Contains(cert.Subject.Organization, pki.GroupHosts); {
	case host && open:
		return f.Peers.CheckOpen(cert)
	case host:
		_, err := f.Peers.Caller(cert)
		return err
	}
	return f.refuseUser(cert, chain[len(chain)-1])
}

func (f *Connection) refuseUser(cert, authority *x509.Certificate) error {
	const helps = "ask for a new kubeconfig (picket pki user)"
	name := cert.Subject.CommonName
	if time.Now().After(cert.NotAfter) {
		return fmt.Errorf("the certificate of %s expired on %s: %s", name, cert.NotAfter.UTC().Format(time.DateOnly), helps)
	}
	if id := f.Identity(); !slices.ContainsFunc(id.AuthorityCertificates(), func(ca []byte) bool { return bytes.Equal(ca, authority.Raw) }) {
		if _, err := cert.Verify(x509.VerifyOptions{Roots: id.Authorities, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}); err != nil {
			return fmt.Errorf("the certificate of %s was issued by a CA that this host no longer trusts: %s", name, helps)
		}
	}
	for _, key := range []string{objects.RevocationOfUser(name), objects.RevocationOfSerial(pki.Serial(cert))} {
		if o, ok := f.Store.Get(key); ok {
			if r, err := objects.ReadRevocation(o); err != nil || r.Covers(cert) {
				return fmt.Errorf("the certificate of %s was revoked on %s: %s%s", name, cmp.Or(r.Time, o.Time).UTC().Format(time.DateOnly), helps, clockSkewHint(r, cert))
			}
		}
	}
	return nil
}

// clockSkewHint returns a hint for a user whose certificate was issued so shortly before the revocation that it may be the replacement.
func clockSkewHint(r pki.Revocation, cert *x509.Certificate) string {
	made := pki.Made(cert)
	if r.Serial != "" || r.Time.Sub(made) > maxClockSkew {
		return ""
	}
	return fmt.Sprintf(". If this is the new certificate, the clock of the issuing machine is behind: the certificate was issued at %s, and only "+
		"certificates issued after %s are accepted",
		made.UTC().Format(time.RFC3339), r.Time.UTC().Format(time.RFC3339))
}
