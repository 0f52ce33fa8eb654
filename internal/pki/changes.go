package pki

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/picketd/picket/internal/sys/file"
)

// FileChanges lists the signed changes of ca.crt, in the administrator's directory of a fleet with managed hosts. It holds no secret.
const FileChanges = "ca.changes"

// maxChanges bounds the list. A rotation of the authority has two changes.
const maxChanges = 32

// AuthorityChange proves a change of ca.crt to the hosts that have the previous content. One of the administrator's authorities in From
// signs it. Every change adds a new authority or removes one for good, so no content returns, and a replayed change has no effect.
type AuthorityChange struct {
	From      [][]byte  `json:"from"` // DER
	To        [][]byte  `json:"to"`
	Time      time.Time `json:"time"`
	Signature []byte    `json:"signature"`
}

// sumOfAuthorities identifies a set of authorities, regardless of their order.
func sumOfAuthorities(authorities [][]byte) [sha256.Size]byte {
	sorted := slices.CompactFunc(slices.SortedFunc(slices.Values(authorities), bytes.Compare), bytes.Equal)
	return sha256.Sum256(bytes.Join(sorted, nil)) // DER is self-delimiting
}

func sameAuthorities(a, b [][]byte) bool { return sumOfAuthorities(a) == sumOfAuthorities(b) }

func (c AuthorityChange) signedMessage() []byte {
	return fmt.Appendf(nil, "picket authority change\x00%x %x %d", sumOfAuthorities(c.From), sumOfAuthorities(c.To), c.Time.Unix())
}

func (c AuthorityChange) isSignedBy(authority *x509.Certificate) bool {
	key, ok := authority.PublicKey.(ed25519.PublicKey)
	return ok && !isRenewer(authority) && ed25519.Verify(key, c.signedMessage(), c.Signature)
}

// identityWith returns an identity that has only authorities.
func identityWith(authorities [][]byte) (*Identity, error) {
	id := &Identity{Authorities: x509.NewCertPool()}
	for _, der := range authorities {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("cannot read a CA certificate: %w", err)
		}
		id.authorities = append(id.authorities, cert)
		id.Authorities.AddCert(cert)
	}
	return id, nil
}

// afterChanges returns the authorities that result from those changes that continue from this host's ca.crt.
func (id *Identity) afterChanges(changes []AuthorityChange) (next *Identity, err error) {
	next = &Identity{Authorities: id.Authorities, authorities: id.authorities}
	for _, c := range changes {
		if !sameAuthorities(c.From, next.AuthorityCertificates()) {
			continue
		}
		if !slices.ContainsFunc(next.authorities, c.isSignedBy) {
			return nil, fmt.Errorf("a change to %s is not signed by a CA that this host trusts", FileCA)
		}
		next, err = identityWith(c.To)
		if err != nil {
			return nil, err
		}
	}
	return next, nil
}

// readChanges returns the changes that lead to the given authorities, oldest first. It omits changes that were interrupted or undone.
func readChanges(dir string, authorities [][]byte) ([]AuthorityChange, error) {
	path := filepath.Join(dir, FileChanges)
	text, err := readFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var all, chain []AuthorityChange
	if err == nil {
		err = json.Unmarshal(text, &all)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w; restore the file, or remove it if all hosts have the current %s", path, err, FileCA)
	}
	for _, c := range slices.Backward(all) {
		if sameAuthorities(c.To, authorities) && len(chain) < maxChanges {
			chain, authorities = append(chain, c), c.From
		}
	}
	slices.Reverse(chain)
	return chain, nil
}

// replaceTrusted writes ca.crt in the administrator's directory. If the fleet has managed hosts, it first signs the change for them.
func (a *Authority) replaceTrusted(dir string, certs []*x509.Certificate, now time.Time) error {
	if HasManagedHosts(dir) {
		c := AuthorityChange{From: rawCertificates(a.trusted), To: rawCertificates(certs), Time: now.UTC().Truncate(time.Second)}
		c.Signature = ed25519.Sign(a.key, c.signedMessage())
		changes, err := readChanges(dir, c.From)
		if err != nil {
			return err
		}
		text, err := json.Marshal(append(changes, c))
		if err == nil {
			err = file.Replace(filepath.Join(dir, FileChanges), text, 0o644)
		}
		if err != nil {
			return err
		}
	}
	return file.Replace(filepath.Join(dir, FileCA), certificatePEM(rawCertificates(certs)...), 0o644)
}
