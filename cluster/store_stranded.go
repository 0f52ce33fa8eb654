package cluster

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"

	"github.com/picketd/picket/cluster/internal/wire"
)

// An orphan (Store.Orphans) is stranded if no door has it, because then nothing re-signs it. That happens when the only door loses its disk
// and gets a new certificate. It also happens when the thief of a door has reached only some hosts, so an administrator must decide.

// Stranded returns the orphans of another host that a door of this fleet has signed. It leaves out those for which skip returns true; skip
// gets only the key, the version and Withheld. With an error it returns what it has fetched so far. This host must be a door.
func (r *Replication) Stranded(ctx context.Context, node string, skip func(Object) bool) (found []Object, err error) {
	list, err := r.callWith(ctx, node, peerRequest{path: pathOrphans, limit: maxMessage})
	if err != nil {
		return nil, err
	}
	for in := (wire.Reader{Rest: list}); len(in.Rest) > 0; {
		head := Object{Key: string(in.Bytes()), Withheld: in.Uvarint() == 1, Version: Version{Generation: in.Uvarint()}}
		copy(head.Version.Hash[:], in.Take(uint64(len(head.Version.Hash))))
		if in.Failed || checkName(head.Key) != nil {
			return nil, errUnexpectedResponse
		}
		if skip(head) {
			continue
		}
		record, err := r.callWith(ctx, node, peerRequest{path: pathOrphans, body: []byte(head.Key), limit: maxMessage})
		if err != nil {
			return found, err
		}
		o, err := decode(head.Key, record)
		if err == nil && r.wasSignedByDoor(o) && !skip(o) && !r.config.Store.isObsolete(o) {
			found = append(found, o)
		}
	}
	return found, nil
}

// wasSignedByDoor verifies a signature without asking whether its certificate was withdrawn. After the loss of an authority, only the roster
// shows that a certificate was valid.
func (r *Replication) wasSignedByDoor(o Object) bool {
	seal := r.config.Store.seal
	message := o.signedMessage(seal.Fleet)
	by, err := seal.Auth.Verify(o.Credential, message, o.Signature)
	if known := r.roster.Certificate(o.Origin); err != nil && known != nil && bytes.Equal(known.Raw, o.Credential) {
		if key, ok := known.PublicKey.(ed25519.PublicKey); ok && ed25519.Verify(key, message, o.Signature) {
			by, err = signerOf(known)
		}
	}
	return err == nil && by.Door && by.Node == o.Origin
}

// answerOrphans returns the record of an object or, without a key, the list of all orphans: key | withheld | generation | hash 32.
func (s *Store) answerOrphans(from Signer, key string) (answer []byte, err error) {
	if !from.Door {
		return nil, errors.New("only doors may read objects whose signatures are rejected")
	}
	if key != "" {
		if o, ok := s.getStored(key); ok {
			answer = encode(o)
		}
		return answer, nil
	}
	for _, key := range s.Orphans() {
		o, _ := s.getStored(key)
		answer = append(wire.AppendBytes(answer, key), byte(boolToInt(o.Withheld)))
		answer = append(binary.AppendUvarint(answer, o.Version.Generation), o.Version.Hash[:]...)
	}
	return answer, nil
}
