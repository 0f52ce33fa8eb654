package podapi

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/sys/file"
)

// tokenKeySize is the size of the key that signs tokens, in bytes.
const tokenKeySize = 32

// The certificates are valid whatever the host's clock shows. A running program reads ca.crt once, so they could not be renewed.
var (
	notBefore = time.Unix(0, 0)
	notAfter  = time.Date(9999, time.December, 31, 23, 59, 59, 0, time.UTC) // RFC 5280: no expiry
)

// keys are independent of the fleet's certificates, so that pods keep working when those are replaced.
type keys struct {
	ca      *x509.Certificate
	caKey   *ecdsa.PrivateKey
	caPEM   []byte
	serving tls.Certificate // created at each start, because the address may have changed
	token   []byte
}

const caName = "picket pod API authority"

// isHostCA reports whether a PEM text has only the CA of some host's pod API.
func isHostCA(text string) bool {
	block, rest := pem.Decode([]byte(text))
	if block == nil || len(rest) > 0 {
		return false
	}
	ca, err := x509.ParseCertificate(block.Bytes)
	return err == nil && ca.Subject.CommonName == caName
}

// storedKeys is the content of the key file.
type storedKeys struct {
	CACertificate []byte `json:"caCertificate"` // DER
	CAKey         []byte `json:"caKey"`         // SEC 1, DER
	TokenKey      []byte `json:"tokenKey"`
}

// loadKeys creates a missing file. It never replaces a damaged file, because running pods depend on its keys.
func loadKeys(path string, address netip.Addr) (*keys, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		data, err = generateKeys()
		if err == nil {
			err = file.ReplaceState(path, data, true)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read or create the key file: %w", err)
	}
	k, err := parseKeys(data, address)
	if err != nil {
		return nil, fmt.Errorf("%s is damaged: %w. Delete the file, and then delete the pods on this host that use the API. Run: rm %[1]s", path, err)
	}
	return k, nil
}

func generateKeys() ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	ca := &x509.Certificate{
		Subject: pkix.Name{CommonName: caName}, NotBefore: notBefore, NotAfter: notAfter,
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	stored := storedKeys{TokenKey: make([]byte, tokenKeySize)}
	_, _ = rand.Read(stored.TokenKey) // it never fails
	stored.CACertificate, err = x509.CreateCertificate(rand.Reader, ca, ca, key.Public(), key)
	if err != nil {
		return nil, err
	}
	stored.CAKey, err = x509.MarshalECPrivateKey(key)
	if err != nil {
		return nil, err
	}
	return json.Marshal(stored)
}

func parseKeys(data []byte, address netip.Addr) (*keys, error) {
	var stored storedKeys
	if err := json.Unmarshal(data, &stored); err != nil {
		return nil, err
	}
	if len(stored.TokenKey) != tokenKeySize {
		return nil, fmt.Errorf("tokenKey has %d bytes, not %d", len(stored.TokenKey), tokenKeySize)
	}
	ca, err := x509.ParseCertificate(stored.CACertificate)
	if err != nil {
		return nil, err
	}
	caKey, err := x509.ParseECPrivateKey(stored.CAKey)
	if err != nil {
		return nil, err
	}
	serving, err := servingCertificate(ca, caKey, pod.APINames(), address)
	if err != nil {
		return nil, err
	}
	return &keys{
		ca: ca, caKey: caKey, caPEM: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Raw}), serving: serving, token: stored.TokenKey,
	}, nil
}

func servingCertificate(ca *x509.Certificate, caKey *ecdsa.PrivateKey, names []string, addresses ...netip.Addr) (tls.Certificate, error) {
	var ips []net.IP
	for _, address := range addresses {
		ips = append(ips, address.AsSlice())
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		Subject: pkix.Name{CommonName: "picket pod API"}, NotBefore: notBefore, NotAfter: notAfter,
		DNSNames: names, IPAddresses: ips,
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}, ca, key.Public(), caKey)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}
