package pki

import (
	"crypto/x509"
	"time"
)

// Revocation revokes user certificates before they expire: a single certificate, or all that a user was issued so far.
type Revocation struct {
	// User is the name in the certificates. If Serial is set, it is only informational.
	User string `json:"user,omitempty"`
	// Serial is the hexadecimal serial number of a single certificate, or "" for all certificates of the user.
	Serial string    `json:"serial,omitempty"`
	Time   time.Time `json:"time"` // with the precision of a second
	Author string    `json:"author,omitempty"`
}

// The types of the causes in the API's response to a revocation that is not complete.
const (
	// CauseNotConfirmed lists hosts that may still accept the certificates.
	CauseNotConfirmed = "NotConfirmed"
	// CauseNotSaved lists hosts that refuse the certificates, but could not save the revocation.
	CauseNotSaved = "NotSaved"
	// CauseNotDurable is CauseNotSaved when no host has saved the revocation.
	CauseNotDurable = "NotDurable"
)

// Covers reports whether the revocation applies to a certificate. A certificate issued after the revocation is not covered, although its
// validity starts an hour before it was issued.
func (r Revocation) Covers(cert *x509.Certificate) bool {
	if r.Serial != "" {
		return r.Serial == Serial(cert)
	}
	return r.User == cert.Subject.CommonName && !Made(cert).After(r.Time)
}

// Made returns when a user's certificate was issued, by the clock of the machine that has the authority.
func Made(cert *x509.Certificate) time.Time { return cert.NotBefore.Add(clockSkew) }

// Serial returns the serial number of a certificate in the format of Revocation.Serial.
func Serial(cert *x509.Certificate) string { return cert.SerialNumber.Text(16) }
