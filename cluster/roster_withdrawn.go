package cluster

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/picketd/picket/internal/pki"
)

// Only a host's newest certificate is valid. Once the roster has a notice that the host signed with a newer certificate, older certificates
// are refused: for connections, requests and statuses, and for objects if Seal.Refuse rejects them. A long-running request survives a
// renewal of its host's certificate. It is terminated when the host is deleted or is no longer a door.

// Replaced reports whether a host has used a newer certificate than the one whose validity starts at issued.
func (r *Roster) Replaced(node string, issued time.Time) bool {
	return issued.Unix() < r.newestIssued(node)
}

// newestIssued returns the start of the validity of a host's newest certificate, in Unix seconds; 0 if the host is not known.
func (r *Roster) newestIssued(node string) int64 {
	if own := r.noticeFrom(node, sourceSelf); own != nil {
		return own.Issued
	}
	return 0
}

// HostOf returns the host that uses a certificate now, given its serial number; "" if there is none.
func (r *Roster) HostOf(serial string) string {
	for n := range r.allNotices() {
		if cert, err := x509.ParseCertificate(n.Credential); err == nil && n.Notice.source() == sourceSelf && pki.Serial(cert) == serial {
			return n.Node
		}
	}
	return ""
}

// DoorAddresses returns the API addresses of the doors in the fleet, by name. Unlike IsDoor, it includes doors whose notices are signed
// under an authority that is no longer trusted.
func (r *Roster) DoorAddresses() map[string]string {
	addresses := map[string]string{}
	for n := range r.allNotices() {
		if n.source != sourceSelf || !bytes.Contains(n.Credential, []byte(pki.GroupDoors)) || !r.inFleet(n.Node) { // avoids parsing most certificates
			continue
		}
		if cert := r.Certificate(n.Node); cert != nil && n.API != "" && slices.Contains(cert.Subject.Organization, pki.GroupDoors) {
			addresses[n.Node] = n.API
		}
	}
	return addresses
}

// checkCertificate returns an error if a host's certificate is refused: it has expired or was replaced, or the host was deleted.
func (p *Peers) checkCertificate(cert *x509.Certificate, node string) error {
	if err := p.checkOpen(cert, node); err != nil || !p.config.Roster.Replaced(node, pki.Issued(cert)) {
		return err
	}
	return fmt.Errorf("this certificate is rejected, because %s has a newer certificate: use the newer certificate, or issue a new one with picket "+
		"pki host %s", node, node)
}

// checkOpen is checkCertificate for connections that are in use: they survive a renewal.
func (p *Peers) checkOpen(cert *x509.Certificate, node string) error {
	switch {
	case time.Now().After(cert.NotAfter):
		return fmt.Errorf("the certificate of %s expired on %s", node, cert.NotAfter.UTC().Format(time.DateOnly))
	case p.config.Roster.Refused(node, pki.Issued(cert)):
		return fmt.Errorf("%s was deleted from the fleet: to add it again, run picket admit %s, or issue a new certificate for it", node, node)
	}
	return nil
}

// CheckOpen returns an error if a request that a host began with a certificate must end.
func (p *Peers) CheckOpen(cert *x509.Certificate) error {
	t, err := p.trust.verifyCertificate(cert.Raw)
	if err == nil {
		err = p.checkOpen(cert, t.signer.Node)
	}
	if err != nil || !t.signer.Door || !p.config.Roster.Replaced(t.signer.Node, pki.Issued(cert)) {
		return err
	}
	newest, _ := p.config.Roster.credentialOf(t.signer.Node)
	if by, err := p.trust.Whose(newest); err != nil || !by.Door {
		return fmt.Errorf("%s is no longer a door: its newest certificate was issued with --door=false", t.signer.Node)
	}
	return nil
}

// EndingBefore returns the keys of the objects that were signed with a certificate that ends before a time.
func (s *Store) EndingBefore(end time.Time) []string {
	return s.keysWhere(cachedByCertificate(func(credential []byte) bool {
		by, err := s.seal.Auth.Whose(credential)
		return err == nil && by.Expires < end.Unix()
	}))
}

// maxResigned bounds the objects of one transaction, and with it the memory and the time that the signatures take.
const maxResigned = 64

// ResignAll is ResignWith for many objects. It skips objects that a merge has changed since the last TakeNews, and objects that only a
// later release can write.
func (s *Store) ResignAll(keys []string, body func(Object) []byte) (signed []Object, err error) {
	for part := range slices.Chunk(keys, maxResigned) {
		var writes []Write
		for _, key := range part {
			if o, ok := s.getStored(key); ok && !o.Withheld && !s.updates.has(key) && s.checkNotNewerFormat(key) == nil {
				writes = append(writes, Write{
					Key: key, Body: body(o), Hash: o.Version.Hash, Content: o.Content, Deleted: o.Deleted, Author: o.Author, Seen: true,
				})
			}
		}
		stored, err := s.PutAll(writes)
		if err != nil && !errors.Is(err, ErrUnseen) { // a merge was faster: the next attempt signs them
			return signed, err
		}
		signed = append(signed, stored...)
	}
	return signed, nil
}
