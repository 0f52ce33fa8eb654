package objects

import (
	"encoding/binary"
	"encoding/json"
	"strings"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
)

// Revocations are stored objects that only doors write and that are never deleted. Both the generation and the start of the hash are the
// time of the revocation in seconds, so the latest revocation of a user wins, whichever door wrote it.
const revocationPrefix = "Revocation//"

// RevocationOfUser returns the store's key of the revocation of all certificates that a user has had.
func RevocationOfUser(name string) string { return revocationPrefix + "user/" + name }

// RevocationOfSerial returns the store's key of the revocation of one certificate.
func RevocationOfSerial(serial string) string { return revocationPrefix + "serial/" + serial }

// IsRevocation reports whether a key is that of a revocation.
func IsRevocation(key string) bool { return strings.HasPrefix(key, revocationPrefix) }

// NewRevocation returns the write that stores a revocation.
func NewRevocation(r pki.Revocation) (cluster.Write, error) {
	key := RevocationOfUser(r.User)
	if r.Serial != "" {
		key = RevocationOfSerial(r.Serial)
	}
	v := cluster.Version{Generation: uint64(r.Time.Unix())}
	binary.BigEndian.PutUint64(v.Hash[:], v.Generation)
	body, err := json.Marshal(r)
	return cluster.Write{Key: key, Body: body, Author: r.Author, Version: &v}, err
}

// ReadRevocation decodes a stored revocation.
func ReadRevocation(o cluster.Object) (r pki.Revocation, err error) {
	err = json.Unmarshal(o.Body, &r)
	return r, err
}
