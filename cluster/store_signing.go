package cluster

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/picketd/picket/internal/pki"
)

// Authenticator signs for this host and verifies signatures of others.
type Authenticator interface {
	// Self returns this host according to its current certificate.
	Self() (Signer, error)
	// Sign calls message with the certificate that it signs with, because the certificate may be replaced at any time.
	Sign(message func(self Signer, credential []byte) []byte) (signature []byte, err error)
	// Verify returns who signed, according to the credential. It must not depend on this host's clock.
	Verify(credential, message, signature []byte) (Signer, error)
	// Whose returns the host of a credential that was verified before, or an error if it is no longer trusted.
	Whose(credential []byte) (Signer, error)
}

// Signer is a host according to its certificate.
type Signer struct {
	Node        string
	Door        bool
	Fingerprint [32]byte // of the certificate
	Issued      int64    // start of its validity, or of the one that it renews, in Unix seconds
	Expires     int64    // end of its validity, in Unix seconds
}

// Certificates returns the Authenticator of a host with an identity. The credential is the host's certificate. identity is called
// every time, so that new files take effect.
func Certificates(identity func() *pki.Identity) Authenticator {
	return &certificates{identity: identity, trusted: map[[sha256.Size]byte]trustedCertificate{}, shared: map[[sha256.Size]byte][]byte{}}
}

type certificates struct {
	identity func() *pki.Identity

	mu           sync.Mutex
	verifiedWith *pki.Identity // the authorities that verified the trusted certificates
	trusted      map[[sha256.Size]byte]trustedCertificate
	shared       map[[sha256.Size]byte][]byte
	droppedOn    time.Time // see dropExpired
}

// trustedCertificate is a verified certificate. Verifying it is half the cost of checking a signature, so the result is kept.
type trustedCertificate struct {
	signer   Signer
	key      ed25519.PublicKey
	deadline deadline
	admitted bool // see pki.Identity.VerifyIssuer
}

// maxTrusted bounds the cache; a fleet of 5,000 hosts fits.
const maxTrusted = 8192

func (c *certificates) Self() (Signer, error) { return signerOf(c.identity().Certificate.Leaf) }

func (c *certificates) Sign(message func(Signer, []byte) []byte) ([]byte, error) {
	pair := c.identity().Certificate
	key, ok := pair.PrivateKey.(ed25519.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("the host's key is a %T, not ed25519", pair.PrivateKey)
	}
	self, err := signerOf(pair.Leaf)
	if err != nil {
		return nil, err
	}
	return ed25519.Sign(key, message(self, pair.Leaf.Raw)), nil
}

// Verify accepts expired certificates; Seal.Refuse may reject them.
func (c *certificates) Verify(credential, message, signature []byte) (Signer, error) {
	t, err := c.verifyCertificate(credential)
	if err != nil {
		return Signer{}, err
	}
	if !ed25519.Verify(t.key, message, signature) {
		return Signer{}, errors.New("the signature is invalid")
	}
	return t.signer, nil
}

func (c *certificates) Whose(credential []byte) (Signer, error) {
	t, err := c.verifyCertificate(credential)
	return t.signer, err
}

// verifyCertificate verifies that an authority of the fleet signed a certificate, and reads it.
func (c *certificates) verifyCertificate(credential []byte) (trustedCertificate, error) {
	id, sum := c.identity(), sha256.Sum256(credential)
	c.mu.Lock()
	if c.verifiedWith != id || len(c.trusted) >= maxTrusted {
		c.verifiedWith = id
		clear(c.trusted)
	}
	c.dropExpired(time.Now())
	known, ok := c.trusted[sum]
	c.mu.Unlock()
	if ok {
		return known, nil
	}
	cert, err := x509.ParseCertificate(credential)
	if err != nil {
		return trustedCertificate{}, fmt.Errorf("cannot read the signer's certificate: %w", err)
	}
	chains, err := cert.Verify(x509.VerifyOptions{
		Roots: id.Authorities, CurrentTime: cert.NotAfter, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	})
	var admitted bool
	if err == nil {
		admitted, err = id.VerifyIssuer(cert, chains)
	}
	if err != nil {
		return trustedCertificate{}, fmt.Errorf("the signer's certificate was not issued by a CA of this fleet: %w", err)
	}
	key, ok := cert.PublicKey.(ed25519.PublicKey)
	if !ok {
		return trustedCertificate{}, fmt.Errorf("the signer's key is a %T, not ed25519", cert.PublicKey)
	}
	signer, err := signerOf(cert)
	if err != nil {
		return trustedCertificate{}, err
	}
	t := trustedCertificate{signer: signer, key: key, deadline: certificateDeadline(credential), admitted: admitted}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.verifiedWith == id && !t.deadline.hasPassed(time.Now()) {
		c.trusted[sum] = t
	}
	return t, nil
}

// checkIssued returns an error for a certificate from the future that a door may have issued; see pki.Identity.Vouches. It depends on the
// clock, so it is only for new notices, which other hosts offer again.
func checkIssued(auth Authenticator, credential []byte, now time.Time) error {
	if c, ok := auth.(*certificates); ok {
		if t, err := c.verifyCertificate(credential); err == nil && t.admitted && t.signer.Issued > now.Unix() {
			return errors.New("the signer's certificate is not valid yet")
		}
	}
	return nil
}

// admitsHosts reports whether the fleet has an authority that issues certificates for tokens.
func admitsHosts(auth Authenticator) bool {
	c, ok := auth.(*certificates)
	return ok && len(c.identity().Admitters()) > 0
}

func signerOf(cert *x509.Certificate) (Signer, error) {
	subject := cert.Subject
	if subject.CommonName == "" || !slices.Contains(subject.Organization, pki.GroupHosts) {
		return Signer{}, fmt.Errorf("%q is not a host certificate", subject)
	}
	return Signer{
		Node: subject.CommonName, Door: slices.Contains(subject.Organization, pki.GroupDoors),
		Fingerprint: sha256.Sum256(cert.Raw), Issued: pki.Issued(cert).Unix(), Expires: cert.NotAfter.Unix(),
	}, nil
}

// internCredential returns a shared copy of a certificate. It saves memory, because many notices and objects have the same signer.
func (c *certificates) internCredential(credential []byte) []byte {
	sum := sha256.Sum256(credential)
	c.mu.Lock()
	defer c.mu.Unlock()
	if known, ok := c.shared[sum]; ok {
		return known
	}
	if len(c.shared) >= maxTrusted {
		clear(c.shared)
	}
	c.shared[sum] = credential
	return credential
}

func shareCredential(auth Authenticator, credential []byte) []byte {
	if c, ok := auth.(interface{ internCredential([]byte) []byte }); ok && len(credential) > 0 {
		return c.internCredential(credential)
	}
	return credential
}

// credentialOf returns the certificate with which a host signed its own notice.
func (r *Roster) credentialOf(node string) ([]byte, bool) {
	if own := r.noticeFrom(node, sourceSelf); own != nil {
		return own.Credential, true
	}
	return nil, false
}

// Certificate returns the newest certificate with which a host has signed a notice, even if it is no longer trusted; nil if there is none.
func (r *Roster) Certificate(node string) *x509.Certificate {
	credential, _ := r.credentialOf(node)
	cert, _ := x509.ParseCertificate(credential)
	return cert
}

// signerFor returns a host's identity from the certificate that signed its own notice. An unknown host is not a door.
func (r *Roster) signerFor(node string) Signer {
	if credential, ok := r.credentialOf(node); ok {
		if by, err := r.auth.Whose(credential); err == nil && by.Node == node {
			return by
		}
	}
	return Signer{Node: node}
}

// IsDoor reports whether a host is a door. It returns false for an unknown host.
func (r *Roster) IsDoor(node string) bool { return r.signerFor(node).Door }

// Followed reports whether another host's notice has a certificate of a currently trusted authority, which shows that the fleet has moved
// to the current authorities.
func (r *Roster) Followed(self string) bool {
	for n := range r.allNotices() {
		if by, err := r.auth.Whose(n.Credential); err == nil && by.Node != self {
			return true
		}
	}
	return false
}

// Seal signs the objects that this host writes, and checks the signatures of other hosts' objects.
type Seal struct {
	Fleet string
	Auth  Authenticator
	// Permit returns an error if a host may not write an object. If it is nil, doors may write everything and plain hosts nothing.
	Permit func(s Signer, key string) error
	// Revoked reports whether a host's signatures are refused if its certificate was issued at that time, in Unix seconds.
	Revoked func(node string, issued int64) bool
	// Refuse, if set, returns an error if a host's signatures are refused for any other reason.
	Refuse func(s Signer) error
}

// checkSigner returns an error if a host's signatures are no longer accepted.
func (s *Seal) checkSigner(by Signer) error {
	switch {
	case s.Revoked != nil && s.Revoked(by.Node, by.Issued):
		return fmt.Errorf("the signer %s was deleted from the fleet", by.Node)
	case s.Refuse != nil:
		if err := s.Refuse(by); err != nil {
			return outdatedSignerError{err}
		}
	}
	return nil
}

// outdatedSignerError is an error of Seal.Refuse. A host that does not know the reason yet passes on such objects in good faith.
type outdatedSignerError struct{ error }

func (e outdatedSignerError) Unwrap() error { return e.error }

// NotPermittedError reports a write that this host may not make.
type NotPermittedError struct{ Reason string }

func (e *NotPermittedError) Error() string { return e.Reason }

// SealWith makes the store sign all writes from now on. Call it before the first write.
func (s *Store) SealWith(seal *Seal) {
	s.seal = seal
	if seal != nil {
		s.auth = seal.Auth
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range s.objects {
		s.setObject(o)
	}
}

// Resign writes an object again with this host's signature, in the next generation and with the same content. It is for objects whose
// signature other hosts refuse.
func (s *Store) Resign(key string) ([]Object, error) {
	return s.ResignWith(key, func(o Object) []byte { return o.Body })
}

// ResignWith is Resign for bodies that contain the object's generation; body returns the corrected one.
func (s *Store) ResignWith(key string, body func(Object) []byte) ([]Object, error) {
	o, ok := s.getStored(key)
	if !ok || o.Withheld {
		return nil, fmt.Errorf("cannot sign object %q: this host does not have the object or its content", key)
	}
	return s.PutAll([]Write{{Key: key, Body: body(o), Hash: o.Version.Hash, Content: o.Content, Deleted: o.Deleted, Author: o.Author}})
}

// Orphans returns the keys of objects that other hosts refuse: they are unsigned, or their origin's certificate is refused or
// belongs to an authority that the fleet no longer trusts.
func (s *Store) Orphans() []string {
	if s.seal == nil {
		return nil
	}
	accepted := s.acceptanceFilter()
	return s.keysWhere(func(o objectSignature) bool { return !accepted(o) })
}

// keysWhere returns the sorted keys of the objects whose signatures match.
func (x *objectIndex) keysWhere(matches func(objectSignature) bool) (keys []string) {
	for _, o := range x.listSignatures(nil) {
		if matches(o) {
			keys = append(keys, o.key)
		}
	}
	slices.Sort(keys)
	return keys
}

func (s *Store) acceptanceFilter() func(objectSignature) bool {
	believed := s.seal.acceptedByPeers()
	return func(o objectSignature) bool { return believed(o) && (o.private || !s.privacy.isPrivate(o.key)) }
}

// objectSignature holds the fields that decide whether other hosts accept an object.
type objectSignature struct {
	key                   string
	credential, signature []byte
	private               bool
	offered               bool // it is in the hash tree
}

// Believed reports whether the object exists and other hosts accept it, see Orphans.
func (s *Store) Believed(key string) bool {
	o, ok := s.Get(key)
	return ok && s.isAccepted(o)
}

func (s *Store) isAccepted(o Object) bool {
	return s.seal == nil || s.seal.acceptedByPeers()(objectSignature{credential: o.Credential, signature: o.Signature})
}

// refreshTree removes orphans from the hash tree, because they would be offered and refused forever, and adds objects that are accepted
// again. It checks the objects of some origins, or all objects if origins is nil.
func (s *Store) refreshTree(origins map[string]bool) {
	if s.seal == nil {
		return
	}
	accepted := s.acceptanceFilter()
	for _, o := range s.listSignatures(origins) {
		offered := accepted(o)
		if offered == o.offered {
			continue
		}
		s.mu.Lock()
		if now, exists := s.objects[o.key]; exists && bytes.Equal(now.Signature, o.signature) { // otherwise it has been written again meanwhile
			s.setReplicated(now, offered)
		}
		s.mu.Unlock()
	}
}

func (s *Seal) checkPermitted(by Signer, key string) error {
	if s.Permit != nil {
		return s.Permit(by, key)
	}
	if !by.Door {
		return &NotPermittedError{Reason: fmt.Sprintf("%s is not a door and may not write %s", by.Node, key)}
	}
	return nil
}

// sign signs an object that is written here. Without a seal it stays unsigned.
func (s *Seal) sign(o *Object) error {
	if s == nil {
		return nil
	}
	var permitted error
	signature, err := s.Auth.Sign(func(self Signer, credential []byte) []byte {
		permitted = s.checkPermitted(self, o.Key)
		o.Origin, o.Credential = self.Node, credential
		return o.signedMessage(s.Fleet)
	})
	if err := errors.Join(permitted, err); err != nil {
		return fmt.Errorf("cannot write object %q: %w", o.Key, err)
	}
	o.Signature = signature
	return nil
}

// verifyObject verifies another host's object and its right to write it.
func (s *Seal) verifyObject(o Object) error {
	by, err := s.Auth.Verify(o.Credential, o.signedMessage(s.Fleet), o.Signature)
	switch {
	case err != nil:
		return err
	case by.Node != o.Origin:
		return fmt.Errorf("the object is signed by %s, not by its origin %s", by.Node, o.Origin)
	}
	if err := s.checkSigner(by); err != nil {
		return err
	}
	return s.checkPermitted(by, o.Key)
}

// acceptedByPeers returns a function that reports whether other hosts accept the signature of a stored object. The signature was verified
// on receipt, so only the signer's certificate is checked again.
func (s *Seal) acceptedByPeers() func(objectSignature) bool {
	return cachedByCertificate(func(credential []byte) bool {
		by, err := s.Auth.Whose(credential)
		return err == nil && s.checkSigner(by) == nil
	})
}

// cachedByCertificate returns a function that applies fits to an object's certificate, once per certificate. Certificates are interned, so
// their address identifies them.
func cachedByCertificate(fits func(credential []byte) bool) func(objectSignature) bool {
	known := map[*byte]bool{}
	return func(o objectSignature) bool {
		if len(o.signature) == 0 || len(o.credential) == 0 {
			return false
		}
		at := &o.credential[0]
		result, found := known[at]
		if !found {
			result = fits(o.credential)
			known[at] = result
		}
		return result
	}
}
