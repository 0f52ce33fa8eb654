package cluster

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/cluster/internal/wire"
	"github.com/picketd/picket/internal/pki"
)

// contentKeys encrypt the contents of private objects on disk. The first key encrypts, and all keys decrypt. Without keys, contents are
// stored as plaintext.
type contentKeys []contentKey

// fingerprintLength is the length of a pki.Fingerprint.
const fingerprintLength = 8

type contentKey struct {
	cipher.AEAD
	head []byte // prefix of its ciphertexts: the format and the key's fingerprint
}

func newContentKey(key []byte) (contentKey, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return contentKey{}, fmt.Errorf("cannot encrypt with a key of %d bytes: %w", len(key), err)
	}
	aead, err := cipher.NewGCM(block)
	return contentKey{aead, append([]byte{contentEncrypted}, pki.Fingerprint(key)...)}, err
}

// Decrypt sets the keys for the contents of private objects on disk, and decrypts the stored contents. The first key encrypts new contents.
// Call it before the first write. Contents that are encrypted with an unknown key count as withheld, see Locked.
func (s *Store) Decrypt(keys ...[]byte) error {
	for _, key := range keys {
		k, err := newContentKey(key)
		if err != nil {
			return err
		}
		s.keys = append(s.keys, k)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.db.View(func(tx *bbolt.Tx) error {
		for key, o := range s.objects {
			if !o.Withheld {
				continue
			}
			if o, err := decodeWith(key, tx.Bucket(bucketObjects).Get([]byte(key)), s.keys); err == nil {
				s.setObject(o)
			}
		}
		return nil
	})
}

// Locked returns the needed objects whose stored contents are encrypted with unknown keys, and the pki.Fingerprint of those keys. Such a
// content stays on disk until the object is written again, or another host sends it with its content.
func (s *Store) Locked() (objects, fingerprints []string) {
	missing, lacking := map[string]bool{}, s.Lacking()
	_ = s.db.View(func(tx *bbolt.Tx) error {
		for _, o := range lacking {
			if o.Deleted {
				continue
			}
			_, err := decodeWith(o.Key, tx.Bucket(bucketObjects).Get([]byte(o.Key)), s.keys)
			if locked := (*lockedError)(nil); errors.As(err, &locked) {
				objects, missing[locked.fingerprint] = append(objects, o.Key), true
			}
		}
		return nil
	})
	return objects, slices.Sorted(maps.Keys(missing))
}

// Encrypt re-encrypts all contents of private objects that are stored as plaintext or with a key other than the first, in one transaction.
// Scrub then overwrites the old data.
func (s *Store) Encrypt() error {
	if len(s.keys) == 0 {
		return nil
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	due := map[string][][]byte{} // keys by bucket
	err := s.db.View(func(tx *bbolt.Tx) error {
		for _, bucket := range [][]byte{bucketObjects, bucketReplaced} {
			_ = tx.Bucket(bucket).ForEach(func(k, v []byte) error {
				if s.reencryptValue(bucket, k, v) != nil {
					due[string(bucket)] = append(due[string(bucket)], bytes.Clone(k))
				}
				return nil
			})
		}
		return nil
	})
	if err != nil || len(due) == 0 {
		return err
	}
	err = s.db.Update(func(tx *bbolt.Tx) error {
		for bucket, keys := range due {
			b := tx.Bucket([]byte(bucket))
			for _, k := range keys {
				if err := b.Put(k, s.reencryptValue([]byte(bucket), k, b.Get(k))); err != nil {
					return err
				}
			}
		}
		_, err := tx.CreateBucketIfNotExists(bucketScrub)
		return err
	})
	if err != nil {
		return fmt.Errorf("cannot encrypt the contents in %s: %w", s.path, err)
	}
	return nil
}

// reencryptValue returns a bucket's value with its content encrypted with the first key, or nil if the value needs no change.
func (s *Store) reencryptValue(bucket, k, v []byte) []byte {
	key, head, record := string(k), []byte(nil), v
	if bytes.Equal(bucket, bucketReplaced) {
		key, _, _ = parseReplacedKey(k)
		if !hasReplacedFormat(v) {
			return nil
		}
		head, record = append([]byte{replacedFormat}, v[1:replacedHead]...), replacedRecord(v)
	}
	o, content, err := decodeRecord(key, record)
	switch {
	case err != nil:
		return nil
	case o.private:
		if len(content) == 0 || bytes.HasPrefix(content, s.keys[0].head) || s.keys.decryptContent(&o, content) != nil {
			return nil
		}
	case head == nil || !s.privacy.isPrivate(key): // the signature covers the plaintext: a door must re-sign it as private (Orphans)
		return nil
	}
	return append(head, s.encodeReplaced(o)...)
}

// encodeReplaced returns the record of a replaced version. Only this host reads it, so the signature need not stay valid, and versions from
// before the object became private are encrypted too.
func (l *replacedLog) encodeReplaced(o Object) []byte {
	if l.privacy.isPrivate(o.Key) && !o.private {
		o.makePrivate()
	}
	return o.encodeWith(l.file.keys)
}

// associatedData binds a ciphertext to its object and version.
func associatedData(o *Object) []byte { return append([]byte(o.Key), o.commitment[:]...) }

func (keys contentKeys) encryptContent(o Object) []byte {
	switch {
	case o.Withheld:
		return nil
	case len(keys) == 0:
		return append([]byte{contentPlain}, o.plainContent()...)
	}
	nonce := make([]byte, keys[0].NonceSize())
	_, _ = rand.Read(nonce) // it never fails
	return keys[0].Seal(slices.Concat(keys[0].head, nonce), nonce, o.plainContent(), associatedData(&o))
}

// lockedError reports a content that is encrypted with an unknown key.
type lockedError struct{ fingerprint string }

func (e *lockedError) Error() string {
	return "its content is encrypted with key " + e.fingerprint + ", which this host does not have"
}

// decryptContent sets the content of an object from the end of its record. After a lockedError the object is withheld.
func (keys contentKeys) decryptContent(o *Object, b []byte) error {
	if len(b) == 0 {
		o.Withheld = true
		return nil
	}
	switch b[0] {
	case contentPlain:
		return o.setContent(b[1:])
	case contentEncrypted:
		at := slices.IndexFunc(keys, func(k contentKey) bool { return bytes.HasPrefix(b, k.head) })
		if at < 0 {
			o.Withheld = true
			return &lockedError{fingerprint: string(b[1:min(len(b), 1+fingerprintLength)])}
		}
		r := wire.Reader{Rest: b[len(keys[at].head):]}
		nonce := r.Take(uint64(keys[at].NonceSize()))
		if r.Failed {
			return errors.New("the record's content is too short")
		}
		plain, err := keys[at].Open(nil, nonce, r.Rest, associatedData(o))
		if err != nil {
			return errors.New("the record's content cannot be decrypted")
		}
		return o.setContent(plain)
	}
	return &newerError{what: fmt.Sprintf("the record's content has format %d", b[0])}
}
