package cluster

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"sync"
)

// plainKeys is an Authenticator whose credential is "door|node|issued|" and a public key; it believes all of it.
type plainKeys struct {
	mu   sync.Mutex
	self Signer
	key  ed25519.PrivateKey
}

func newPlainKeys(node string, door bool, salt string) *plainKeys {
	seed := sha256.Sum256([]byte(node + salt))
	k := &plainKeys{key: ed25519.NewKeyFromSeed(seed[:])}
	k.self, _ = plainSigner(k.credential(node, door))
	return k
}

func (k *plainKeys) credential(node string, door bool) []byte {
	return fmt.Appendf(nil, "%t|%s|%d|%s", door, node, k.self.Issued, k.key.Public())
}

// issue makes it a certificate of that time.
func (k *plainKeys) issue(at int64) {
	k.self.Issued = at
	k.self, _ = plainSigner(k.credential(k.self.Node, k.self.Door))
}

func plainSigner(credential []byte) (Signer, error) {
	parts := bytes.SplitN(credential, []byte("|"), 4) // the key may hold bars
	if len(parts) != 4 {
		return Signer{}, errors.New("no credential")
	}
	issued, err := strconv.ParseInt(string(parts[2]), 10, 64)
	return Signer{Node: string(parts[1]), Door: string(parts[0]) == "true", Fingerprint: sha256.Sum256(credential), Issued: issued}, err
}

// become is a new certificate in the place of the one there was.
func (k *plainKeys) become(o *plainKeys) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.self, k.key = o.self, o.key
}

func (k *plainKeys) Self() (Signer, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.self, nil
}

func (k *plainKeys) Sign(message func(Signer, []byte) []byte) ([]byte, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return ed25519.Sign(k.key, message(k.self, k.credential(k.self.Node, k.self.Door))), nil
}

func (k *plainKeys) Whose(credential []byte) (Signer, error) { return plainSigner(credential) }

func (k *plainKeys) Verify(credential, message, signature []byte) (Signer, error) {
	s, err := plainSigner(credential)
	if err != nil {
		return Signer{}, err
	}
	key := bytes.SplitN(credential, []byte("|"), 4)[3]
	if len(key) != ed25519.PublicKeySize || !ed25519.Verify(key, message, signature) {
		return Signer{}, errors.New("the signature is wrong")
	}
	return s, nil
}
