package pki

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// The Secret that holds a Delivery as JSON. Like every Secret that no pod uses, only doors have its content.
const (
	DeliveryNamespace = "kube-system"
	DeliveryName      = "picket-keys"
	DeliveryKey       = "keys.json"
)

// AnnotationManagedKey is on the Nodes of managed hosts (see IsManaged): the SHA-256 of the host's public key.
const AnnotationManagedKey = "picket.io/managed-key"

// maxRetired bounds Delivery.Retired.
const maxRetired = 256

// Delivery is what the administrator gives the doors, so that managed hosts can follow a rotation.
type Delivery struct {
	// Time orders deliveries: a host refuses one that is older than the last that it has applied.
	Time time.Time `json:"time"`
	// Authorities is the content of ca.crt (DER), and Changes prove it.
	Authorities [][]byte          `json:"authorities"`
	Changes     []AuthorityChange `json:"changes,omitempty"`
	GossipKeys  []byte            `json:"gossipKeys"`
	// Retired has the fingerprints of dropped gossip keys, so that an outdated copy of the directory cannot bring them back.
	Retired []string `json:"retired,omitempty"`
	// RenewKey is the content of renew.key. Doors use it to reissue the certificates of hosts that another renewing authority admitted.
	RenewKey []byte `json:"renewKey,omitempty"`
	// Certificates (DER) replace those that another authority of the administrator issued, by host name.
	Certificates map[string][]byte `json:"certificates,omitempty"`
}

// HasManagedHosts reports whether hosts may have joined the fleet of an administrator's directory with a token.
func HasManagedHosts(dir string) bool {
	trusted, _ := readCertificates(filepath.Join(dir, FileCA)) // the commands that need these files report errors
	records, _ := ReadIssued(dir)
	return slices.ContainsFunc(trusted, admitsHosts) ||
		slices.ContainsFunc(records, func(r IssuedRecord) bool { return strings.HasPrefix(r.Command, "picket token create") })
}

// KeySum returns the value of AnnotationManagedKey for a host's certificate.
func KeySum(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return hex.EncodeToString(sum[:])
}

// ReadFiles replaces the authorities and the gossip keys with those in the administrator's directory.
func (d *Delivery) ReadFiles(dir string) error {
	trusted, err := readCertificates(filepath.Join(dir, FileCA))
	if err != nil {
		return err
	}
	d.Authorities = rawCertificates(trusted)
	d.Changes, err = readChanges(dir, d.Authorities)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, FileGossipKeys)
	keys, err := ReadGossipKeys(path)
	if err != nil {
		return err
	}
	present := keys.Fingerprints()
	if i := slices.IndexFunc(present, func(key string) bool { return slices.Contains(d.Retired, key) }); i >= 0 {
		return fmt.Errorf("%s contains key %s, which the fleet has retired: use the current CA directory, or copy %s from a door into this directory", path, present[i], FileGossipKeys)
	}
	before, _ := ParseGossipKeys(d.GossipKeys) // empty in the first delivery
	retired := slices.Concat(d.Retired, slices.DeleteFunc(before.Fingerprints(), func(key string) bool { return slices.Contains(present, key) }))
	d.GossipKeys, d.Retired = keys.Text(), retired[max(0, len(retired)-maxRetired):]
	return nil
}

// Reaches reports whether a host can follow, given the fingerprints of its authorities.
func (d *Delivery) Reaches(fingerprints []string) bool {
	matches := func(authorities [][]byte) bool {
		id, err := identityWith(authorities)
		return err == nil && slices.Equal(slices.Sorted(slices.Values(id.Trusted())), slices.Sorted(slices.Values(fingerprints)))
	}
	return matches(d.Authorities) || slices.ContainsFunc(d.Changes, func(c AuthorityChange) bool { return matches(c.From) })
}

// Certify adds renew.key, and certificates of the directory's authority for the managed hosts that another one has certified. hosts has
// their key sums by name. It copies only certificates in the directory's record: the thief of an old authority may have added others
// to the fleet.
func (d *Delivery) Certify(dir string, hosts map[string]string, now time.Time) error {
	a, err := ReadAuthority(dir)
	if err != nil {
		return err
	}
	d.RenewKey, err = os.ReadFile(filepath.Join(dir, FileRenewKey))
	if err != nil && !os.IsNotExist(err) {
		return err
	}
	records, err := ReadIssued(dir)
	if err != nil {
		return err
	}
	d.Certificates = map[string][]byte{}
	for name, key := range hosts {
		record, cert := FindIssued(records, name, key)
		if cert == nil {
			continue
		}
		if record.Authority != a.Fingerprint() {
			cert, err = reissue(cert, a.cert, a.key, now)
			if err == nil {
				err = a.Record(dir, cert, record.Command)
			}
			if err != nil {
				return fmt.Errorf("cannot issue the certificate of %s: %w", name, err)
			}
		}
		d.Certificates[name] = cert.Raw
	}
	return nil
}

// FindIssued returns the last recorded certificate of a host with a KeySum, or a nil certificate.
func FindIssued(records []IssuedRecord, name, key string) (IssuedRecord, *x509.Certificate) {
	for _, r := range slices.Backward(records) {
		if r.Kind != IssuedHost || r.Name != name {
			continue
		}
		if cert, err := (Pair{Cert: []byte(r.Certificate)}).Leaf(); err == nil && KeySum(cert) == key {
			return r, cert
		}
	}
	return IssuedRecord{}, nil
}
