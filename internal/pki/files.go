package pki

import (
	"crypto"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"regexp"

	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/internal/text/plaintext"
)

const (
	blockCertificate = "CERTIFICATE"
	blockKey         = "PRIVATE KEY"

	// maxFileSize bounds the size of a file that is read; a certificate has about 700 bytes.
	maxFileSize = 1 << 20
	// forbiddenMode are the bits a key file may not have. A group of the administrator's choice may read it.
	forbiddenMode = 0o027
)

// certificatePEM encodes DER certificates as PEM.
func certificatePEM(certs ...[]byte) []byte {
	var text []byte
	for _, der := range certs {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: blockCertificate, Bytes: der})...)
	}
	return text
}

func rawCertificates(certs []*x509.Certificate) (raw [][]byte) {
	for _, cert := range certs {
		raw = append(raw, cert.Raw)
	}
	return raw
}

func keyPEM(key crypto.PrivateKey) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("cannot encode a key: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: blockKey, Bytes: der}), nil
}

// readCertificates reads all certificates of a file; there is at least one.
func readCertificates(path string) ([]*x509.Certificate, error) {
	data, err := readFile(path)
	if err != nil {
		return nil, err
	}
	var certs []*x509.Certificate
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != blockCertificate {
			return nil, fmt.Errorf("%s contains a %s, but must contain only certificates", path, block.Type)
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%s contains an invalid certificate: %w", path, err)
		}
		certs = append(certs, cert)
	}
	if len(certs) == 0 {
		return nil, fmt.Errorf("%s contains no certificate in PEM format (-----BEGIN %s-----)", path, blockCertificate)
	}
	if len(certs) < len(blockStart.FindAll(data, -1)) { // pem.Decode skips a damaged block
		return nil, fmt.Errorf("%s contains a truncated or damaged certificate: restore the file", path)
	}
	return certs, nil
}

var blockStart = regexp.MustCompile(`(?m)^-----BEGIN `)

// readKey reads a private key. It refuses a file that other users can read.
func readKey(path string) (ed25519.PrivateKey, error) {
	data, err := readFile(path)
	if err != nil {
		return nil, err
	}
	if err := checkKeyFileMode(path); err != nil {
		return nil, err
	}
	return parseKey(data, path)
}

func parseKey(data []byte, path string) (ed25519.PrivateKey, error) {
	block, _ := pem.Decode(data)
	if block == nil || block.Type != blockKey {
		return nil, fmt.Errorf("%s contains no unencrypted PKCS #8 key in PEM format (-----BEGIN %s-----)", path, blockKey)
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("%s contains an invalid key: %w", path, err)
	}
	key, ok := parsed.(ed25519.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("%s contains a %T; only ed25519 keys are supported", path, parsed)
	}
	return key, nil
}

// checkKeyFileMode refuses a file that others can read or change.
func checkKeyFileMode(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if mode := info.Mode().Perm(); file.HasModes && mode&forbiddenMode != 0 {
		return fmt.Errorf("%s has mode %04o, so other users can read or change the key: run chmod 600 on the file, and replace the key if it may have "+
			"been exposed", path, mode)
	}
	return nil
}

func isKeyOf(cert *x509.Certificate, key ed25519.PrivateKey) bool {
	public, ok := cert.PublicKey.(ed25519.PublicKey)
	return ok && public.Equal(key.Public())
}

func readFile(path string) ([]byte, error) {
	text, err := file.ReadRegular(path, maxFileSize)
	if err != nil {
		return nil, err
	}
	return indentation.ReplaceAll(plaintext.Decode(text), nil), nil // the indentation remains if the text was copied from a manifest
}

var indentation = regexp.MustCompile(`(?m)^[ \t]+`)

func writeKey(path string, key ed25519.PrivateKey) error {
	data, err := keyPEM(key)
	if err != nil {
		return err
	}
	return file.Replace(path, data, 0o600)
}

// WritePair writes a key, mode 0600, and then its certificate, each atomically.
func WritePair(certPath, keyPath string, p Pair) error {
	if err := file.Replace(keyPath, p.Key, 0o600); err != nil {
		return err
	}
	return file.Replace(certPath, p.Cert, 0o644)
}
