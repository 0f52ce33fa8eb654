package join

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/pki"
)

// A Grant is stored as a Secret of this namespace and type. Deleting the Secret revokes the token.
const (
	SecretNamespace                   = metav1.NamespaceSystem
	SecretType      corev1.SecretType = "picket.io/join-token"

	secretPrefix = "join-token-"
	secretKey    = "grant.json"
)

// SecretName returns the name of the Secret for a token's ID.
func SecretName(id string) string { return secretPrefix + id }

// Grant is what a token allows. It holds only a hash of the token's secret, so nobody can join with it.
type Grant struct {
	ID          string    `json:"id"`
	Hash        []byte    `json:"hash,omitempty"`
	Description string    `json:"description,omitempty"`
	Created     time.Time `json:"created"`
	Expires     time.Time `json:"expires"`
	// Host is the only name that may join, once. It may be the name of an earlier host.
	Host      string `json:"host,omitempty"`
	Ephemeral bool   `json:"ephemeral,omitempty"`
	// Reinstall allows the names of plain hosts that are lost or have left, unless they were deleted.
	Reinstall bool `json:"reinstall,omitempty"`
	// DoorCertificate (PEM) is set if Host joins as a door. Sealed then holds its keys, encrypted with the token's secret: neither the token
	// nor the Grant reveals them alone.
	DoorCertificate []byte `json:"doorCertificate,omitempty"`
	Sealed          []byte `json:"sealed,omitempty"`
}

// NewGrant returns the Grant of a token for plain hosts.
func NewGrant(t Token, now time.Time) Grant {
	hash := sha256.Sum256(t.proof())
	return Grant{ID: t.ID(), Hash: hash[:], Created: now.UTC(), Expires: t.Expires, Host: t.Host}
}

// IsDoor reports whether the token is for a door.
func (g Grant) IsDoor() bool { return len(g.DoorCertificate) > 0 }

// Matches reports whether a proof belongs to the token.
func (g Grant) Matches(proof []byte) bool {
	hash := sha256.Sum256(proof)
	return subtle.ConstantTimeCompare(hash[:], g.Hash) == 1
}

// doorKeys is the content of Grant.Sealed. Both keys are PEM.
type doorKeys struct {
	Host  []byte `json:"host"`
	Renew []byte `json:"renew,omitempty"`
}

// SealDoor turns the Grant into a door's. renewKey is the content of renew.key, or nil.
func (g *Grant) SealDoor(t Token, door pki.Pair, renewKey []byte) {
	text, _ := json.Marshal(doorKeys{Host: door.Key, Renew: renewKey}) // never fails for bytes
	g.DoorCertificate, g.Sealed = door.Cert, t.cipher().Seal(nil, nil, text, nil)
}

func (t Token) unseal(sealed []byte) (keys doorKeys, err error) {
	text, err := t.cipher().Open(nil, nil, sealed, nil)
	if err == nil {
		err = json.Unmarshal(text, &keys)
	}
	return keys, err
}

func (t Token) cipher() cipher.AEAD {
	block, _ := aes.NewCipher(t.derive("seal")) // neither fails for a key of 32 bytes
	aead, _ := cipher.NewGCMWithRandomNonce(block)
	return aead
}

// Secret returns the Secret that stores the Grant.
func (g Grant) Secret() (*corev1.Secret, error) {
	text, err := json.Marshal(g)
	return &corev1.Secret{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
		ObjectMeta: metav1.ObjectMeta{Namespace: SecretNamespace, Name: SecretName(g.ID)},
		Type:       SecretType, Data: map[string][]byte{secretKey: text},
	}, err
}

// IsGrant reports whether a Secret stands for a token.
func IsGrant(s *corev1.Secret) bool {
	return s.Type == SecretType && s.Namespace == SecretNamespace && strings.HasPrefix(s.Name, secretPrefix)
}

// ReadGrant reads a Secret for which IsGrant is true.
func ReadGrant(s *corev1.Secret) (g Grant, err error) {
	if json.Unmarshal(s.Data[secretKey], &g) != nil || SecretName(g.ID) != s.Name {
		return Grant{}, fmt.Errorf("cannot read the token in Secret %s/%s: only admins can read tokens, and only on a door; if it is damaged, delete it", s.Namespace, s.Name)
	}
	return g, nil
}
