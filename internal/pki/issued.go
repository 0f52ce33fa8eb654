package pki

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// FileIssued records the authorities and certificates issued in an administrator's directory, as JSON lines. It holds no secret.
const FileIssued = "issued.jsonl"

// The kinds of an IssuedRecord.
const (
	IssuedAuthority = "authority"
	IssuedHost      = "host"
	IssuedUser      = "user"
)

// IssuedRecord is one line of the record.
type IssuedRecord struct {
	Kind      string    `json:"kind"`
	Name      string    `json:"name"`
	Serial    string    `json:"serial"` // hexadecimal
	NotBefore time.Time `json:"notBefore"`
	NotAfter  time.Time `json:"notAfter"`
	Authority string    `json:"authority"` // the fingerprint of the issuing authority
	// Command issues the same certificate again.
	Command string `json:"command,omitempty"`
	// Certificate (PEM) is recorded for hosts, so that the next authority can certify the same key.
	Certificate string `json:"certificate,omitempty"`
}

// Record adds a certificate of this authority to the record in dir. Call it before the certificate is handed out: a rotation of the
// authority overlooks unrecorded certificates.
func (a *Authority) Record(dir string, cert *x509.Certificate, command string) error {
	line := IssuedRecord{
		Kind: IssuedUser, Name: cert.Subject.CommonName, Serial: fmt.Sprintf("%x", cert.SerialNumber), NotBefore: cert.NotBefore.UTC(), NotAfter: cert.NotAfter.UTC(),
		Authority: a.Fingerprint(), Command: command,
	}
	switch {
	case cert.IsCA:
		line.Kind = IssuedAuthority
	case slices.Contains(cert.Subject.Organization, GroupHosts):
		line.Kind, line.Certificate = IssuedHost, string(certificatePEM(cert.Raw))
	}
	text, err := json.Marshal(line)
	if err != nil {
		return err
	}
	// Append with a single write, because several commands may run at once. The leading newline terminates a truncated line.
	f, err := os.OpenFile(filepath.Join(dir, FileIssued), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(append(append([]byte("\n"), text...), '\n'))
	return errors.Join(err, f.Sync(), f.Close())
}

// ReadIssued reads the record, which is empty if the file is missing. It skips truncated lines, whose certificates were never handed out.
func ReadIssued(dir string) ([]IssuedRecord, error) {
	text, err := os.ReadFile(filepath.Join(dir, FileIssued))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var all []IssuedRecord
	for line := range bytes.Lines(text) {
		var issued IssuedRecord
		if bytes.HasSuffix(line, []byte("\n")) && json.Unmarshal(line, &issued) == nil {
			all = append(all, issued)
		}
	}
	return all, nil
}

// AwaitIssueTime returns the time for a host's next certificate. If the record in dir has a certificate of that host from the present second,
// it first waits for the next second. Otherwise the new certificate would not be newer, and the fleet would accept both.
func AwaitIssueTime(dir, node string) time.Time {
	records, _ := ReadIssued(dir) // a certificate can be issued without the record
	second := time.Now().Truncate(time.Second)
	isOfThisSecond := func(r IssuedRecord) bool {
		return r.Kind == IssuedHost && r.Name == node && r.NotBefore.Add(clockSkew).Equal(second)
	}
	if slices.ContainsFunc(records, isOfThisSecond) {
		time.Sleep(time.Until(second.Add(time.Second)))
	}
	return time.Now()
}

// WasDoor reports whether the newest known certificate of a host is a door's. It consults the record in dir and the certificate in hostDir,
// which may predate the record or be from another authority. known is false if neither has a certificate of that host.
func WasDoor(dir, hostDir, node string) (door, known bool, err error) {
	records, err := ReadIssued(dir)
	if err != nil {
		return false, false, err
	}
	var issued time.Time
	if certs, err := readCertificates(filepath.Join(hostDir, FileHost)); err == nil && certs[0].Subject.CommonName == node {
		door, known, issued = slices.Contains(certs[0].Subject.Organization, GroupDoors), true, certs[0].NotBefore
	}
	for _, r := range records {
		if r.Kind == IssuedHost && r.Name == node && r.Command != "" && !r.NotBefore.Before(issued) {
			door, known = !slices.Contains(strings.Fields(r.Command), "--door=false"), true
		}
	}
	return door, known, nil
}

// Unrecorded reports whether the record in dir may lack certificates of this authority (own), or of other authorities in its ca.crt
// (others), because the authority was created before there was a record, or in a directory that is lost.
func (a *Authority) Unrecorded(dir string) (own, others bool, err error) {
	records, err := ReadIssued(dir)
	for _, cert := range a.trusted {
		recorded := func(r IssuedRecord) bool {
			return r.Kind == IssuedAuthority && r.Authority == AuthorityFingerprint(cert)
		}
		switch {
		case isRenewer(cert) || slices.ContainsFunc(records, recorded):
		case cert.Equal(a.cert):
			own = true
		default:
			others = true
		}
	}
	return own, others, err
}

// Fingerprint returns the AuthorityFingerprint of the authority.
func (a *Authority) Fingerprint() string { return AuthorityFingerprint(a.cert) }
