package daemontest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"time"
)

// Year is the lifetime of a certificate that is far from its expiry.
const Year = 365 * 24 * time.Hour

// Certificate is a self-signed certificate with its key.
type Certificate struct {
	certificate []byte
	key         []byte
}

// IssueCertificate gives the daemon a new certificate that expires after lifetime.
func (d *Daemon) IssueCertificate(lifetime time.Duration) {
	d.T.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	d.Must(err)
	encodedKey, err := x509.MarshalPKCS8PrivateKey(key)
	d.Must(err)

	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: d.Name},
		NotBefore: time.Now().Add(-time.Hour),
		NotAfter:  time.Now().Add(lifetime),
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	d.Must(err)

	d.Certificate = &Certificate{
		certificate: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}),
		key:         pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encodedKey}),
	}
}
