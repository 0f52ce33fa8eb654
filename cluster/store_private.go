package cluster

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/picketd/picket/cluster/internal/wire"
)

// The content of a private object, a Secret for example, is only for the hosts that need it. All others have the object without it
// (Object.Withheld): they know its version, take part in its replication, and forward it. The signature covers a commitment to the
// content instead of the content itself, so that both forms are the same object with the same digest:
//
//	commitment: SHA-256 of "picket content", key and content
//	content:    salt 16 | content 32 | past | body
//
// The salt prevents hosts without the content from guessing it. A record has the content at its end, after the signature:
//
//	nothing                              it is withheld
//	0 | content                          as it is sent
//	1 | key 8 | nonce 12 | ciphertext    as it is stored by a host that encrypts (Store.Decrypt); key is the key's pki.Fingerprint

// Privacy defines which objects are private, and which hosts get their contents. Its functions must be safe for concurrent use.
type Privacy struct {
	// Private reports whether an object is private from its next write on. Other hosts refuse it in another form.
	Private func(key string) bool
	// Door reports whether this host is a door. Doors need all contents, and keep replaced ones.
	Door func() bool
	// Needs reports whether this host, if it is a plain host, needs the content of an object.
	Needs func(key string) bool
	// Denied reports whether no host may send this host a content that it needs. The host then keeps the content that it has until the
	// object changes, and stores the next version without waiting for its content. It may be nil.
	Denied func(key string) bool
	// May reports whether a plain host may have the content of an object.
	May func(node, key string) bool
}

const (
	saltLength     = 16
	contentContext = "picket content\x00"

	contentPlain     = 0
	contentEncrypted = 1
)

// KeepPrivate sets which objects are private. Call it before the first write.
func (s *Store) KeepPrivate(p Privacy) { s.privacy = p }

func (p *Privacy) isPrivate(key string) bool { return p.Private != nil && p.Private(key) }

// keepsAllContents reports whether this host has the contents of all private objects, also of replaced versions.
func (p *Privacy) keepsAllContents() bool { return p.Private == nil || p.Door() }

// needsContent reports whether an object came without its content, and this host needs it and may have it.
func (p *Privacy) needsContent(o Object) bool {
	return o.Withheld && (p.keepsAllContents() || (!o.Deleted && p.Needs(o.Key) && (p.Denied == nil || !p.Denied(o.Key))))
}

// awaitContent reports whether this host needs the missing content of a received object, and whether storing the object must wait for that
// content, so that the old content stays in use. In that case it records the awaited version.
func (s *Store) awaitContent(o Object) (lacks, waits bool) {
	lacks = s.privacy.needsContent(o)
	if !lacks {
		return false, false
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	if !s.isRelevant(o) { // another host has sent it, or a later version, since the caller checked
		return false, false
	}
	current, ok := s.Get(o.Key)
	waits = ok && !current.Withheld && !current.Deleted
	if waits {
		s.mu.Lock()
		if o.Version.Compare(s.awaitedVersions[o.Key]) > 0 {
			s.awaitedVersions[o.Key] = o.Version
		}
		s.mu.Unlock()
	}
	return true, waits
}

func (p *Privacy) maySendContent(to Signer, key string) bool {
	return to.Door || p.May(to.Node, key)
}

// Lacking returns the objects whose contents this host needs and does not have.
func (s *Store) Lacking() []Object {
	s.mu.RLock()
	var withheld []Object
	for _, o := range s.objects {
		if o.Withheld {
			withheld = append(withheld, o)
		}
	}
	s.mu.RUnlock()
	slices.SortFunc(withheld, func(a, b Object) int { return strings.Compare(a.Key, b.Key) })
	return slices.DeleteFunc(withheld, func(o Object) bool { return !s.privacy.needsContent(o) })
}

// Awaited returns the versions, by key, that this host has not stored because no host has sent their content. It keeps the previous ones.
func (s *Store) Awaited() map[string]Version {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return maps.Clone(s.awaitedVersions)
}

// Spare returns the private objects whose contents this host has and no longer needs.
func (s *Store) Spare() []Object {
	if s.privacy.keepsAllContents() {
		return nil
	}
	return slices.DeleteFunc(s.All(), func(o Object) bool {
		return !o.private || o.Withheld || (!o.Deleted && s.privacy.Needs(o.Key))
	})
}

// Shed deletes the contents of private objects that this host no longer needs, and of their replaced versions. The contents of Orphans stay
// until a door has fetched and re-signed them.
func (s *Store) Shed() (shed []Object, err error) {
	if s.privacy.keepsAllContents() {
		return nil, nil
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	orphans := s.Orphans()
	for _, o := range s.Spare() {
		if _, found := slices.BinarySearch(orphans, o.Key); !found {
			shed = append(shed, o.withoutContent())
		}
	}
	if err := s.deleteReplaced(func(key string, _ []byte) bool { return s.privacy.isPrivate(key) }); err != nil {
		return nil, err
	}
	return shed, s.commit(shed)
}

func (o *Object) makePrivate() {
	o.private = true
	_, _ = rand.Read(o.salt[:]) // it never fails
	o.commitment = o.computeCommitment()
}

func (o *Object) computeCommitment() [32]byte {
	return sha256.Sum256(append(wire.AppendBytes([]byte(contentContext), o.Key), o.plainContent()...))
}

func (o *Object) plainContent() []byte { return o.appendContent(o.salt[:]) }

// withoutContent returns a private object without its content. Other objects are returned unchanged.
func (o Object) withoutContent() Object {
	if o.private {
		o.Withheld, o.salt, o.Content, o.Past, o.Body = true, [saltLength]byte{}, [32]byte{}, nil, nil
	}
	return o
}

// setContent reads the content of a private object and compares it with the commitment.
func (o *Object) setContent(b []byte) error {
	r := wire.Reader{Rest: b}
	copy(o.salt[:], r.Take(saltLength))
	o.readContent(&r)
	if r.Failed || len(r.Rest) > 0 || o.computeCommitment() != o.commitment {
		*o = o.withoutContent()
		return errors.New("the record's content does not match the signed content")
	}
	return nil
}

// errNotPrivate reports an object from a host that does not know yet that the object is private.
var errNotPrivate = errors.New("the object's content is not restricted to the hosts that need it")
