package objects

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"

	"github.com/picketd/picket/cluster"
)

// HashKey is the store's key of a secret that only doors have. All hosts know the versions of ConfigMaps and Secrets. These are HMACs of
// the contents, so a host without the secret cannot use them to verify a guess.
const HashKey = "HashKey//fleet"

// NewHashKey returns the write that stores a new random secret.
func NewHashKey(author string) cluster.Write {
	key := make([]byte, sha256.Size)
	_, _ = rand.Read(key) // it never fails
	return cluster.Write{Key: HashKey, Body: key, Hash: sha256.Sum256(key), Author: author}
}

// KeyedHash returns the HMAC of a content, given the HashKey object. Without a secret it returns content unchanged.
func KeyedHash(o cluster.Object, content Content) Content {
	if len(o.Body) == 0 {
		return content
	}
	mac := hmac.New(sha256.New, o.Body)
	mac.Write(content[:])
	return Content(mac.Sum(nil))
}
