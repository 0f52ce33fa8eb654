package gossip

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"slices"
	"sync"

	"github.com/hashicorp/memberlist"

	"github.com/picketd/picket/internal/pki"
)

// MaxKeys bounds the keys that a host may report.
const MaxKeys = 16

// Keyring is memberlist's keyring, which may change while in use. It is nil without encryption. Keys are stored only in the administrator's
// file, because a stored copy could override that file.
type Keyring struct {
	mu   sync.Mutex // one change at a time
	Ring *memberlist.Keyring
}

// NewKeyring returns a ring with these keys, at least one. The first encrypts.
func NewKeyring(keys [][]byte) (*Keyring, error) {
	ring, err := memberlist.NewKeyring(keys, keys[0])
	if err != nil {
		return nil, fmt.Errorf("cannot use the gossip keys: %w", err)
	}
	return &Keyring{Ring: ring}, nil
}

// RandomKey returns a key that isolates a host without usable keys, and keeps its gossip encrypted, until the keys are reloaded.
func RandomKey() []byte {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails
	return key
}

// Fingerprints returns the fingerprints of the ring's keys. The first key encrypts.
func (k *Keyring) Fingerprints() []string {
	if k == nil {
		return nil
	}
	return pki.GossipKeys{Keys: k.Ring.GetKeys()}.Fingerprints()
}

// Replace makes the ring hold exactly these keys, in this order.
//
// memberlist reads the ring without a lock, and RemoveKey moves the keys behind the removed one in the same memory. So Replace
// first moves the unwanted keys to the end, by using the others, last one first. For an instant another key than the first may
// encrypt, and a packet may be lost.
func (k *Keyring) Replace(keys [][]byte) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, key := range keys {
		if err := k.Ring.AddKey(key); err != nil {
			return fmt.Errorf("cannot use the gossip keys: %w", err)
		}
	}
	if slices.EqualFunc(k.Ring.GetKeys(), keys, bytes.Equal) {
		return nil
	}
	for _, key := range slices.Backward(keys) {
		if err := k.Ring.UseKey(key); err != nil {
			return fmt.Errorf("cannot use the gossip keys: %w", err)
		}
	}
	for _, key := range slices.Backward(slices.Clone(k.Ring.GetKeys())) {
		if slices.ContainsFunc(keys, func(wanted []byte) bool { return bytes.Equal(wanted, key) }) {
			continue
		}
		if err := k.Ring.RemoveKey(key); err != nil {
			return fmt.Errorf("cannot remove a gossip key: %w", err)
		}
	}
	return nil
}
