package cluster

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/internal/pki"
)

// keyOf is a key that encrypts contents.
func keyOf(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }

// openWith opens a door's store in which all objects are private, and traced.
func openWith(t *testing.T, db *bbolt.DB, keys ...[]byte) *Store {
	t.Helper()
	s := openStore(t, db)
	s.KeepPrivate(Privacy{Private: func(string) bool { return true }, Door: func() bool { return true }})
	if err := s.Trace(func(string) bool { return true }); err != nil {
		t.Fatal(err)
	}
	if err := s.Decrypt(keys...); err != nil {
		t.Fatal(err)
	}
	return s
}

// encryptAll encrypts everything with the present key, and overwrites what was there.
func encryptAll(t *testing.T, s *Store) {
	t.Helper()
	if err := s.Encrypt(); err != nil {
		t.Fatal(err)
	}
	if err := s.Scrub(); err != nil {
		t.Fatal(err)
	}
}

func fileHolds(t *testing.T, s *Store, text string) bool {
	t.Helper()
	b, err := os.ReadFile(s.path)
	if err != nil {
		t.Fatal(err)
	}
	return bytes.Contains(b, []byte(text))
}

// hasContents reports whether an object has its content, and its replaced versions theirs, the newest first.
func hasContents(s *Store, key string, bodies ...string) bool {
	o, _ := s.Get(key)
	list := []string{string(o.Body)}
	for _, a := range slices.Backward(s.Ancestors(o)) {
		list = append(list, string(a.Body))
	}
	return !o.Withheld && slices.Equal(list, bodies)
}

func TestContentsAreEncryptedOnTheDisk(t *testing.T) {
	s := openWith(t, newStore(t).db, keyOf(1))
	put(t, s, Write{Key: "a", Body: []byte("sesame-2"), Hash: hashOf("2")})
	put(t, s, Write{Key: "a", Body: []byte("sesame-3"), Hash: hashOf("3")})
	if fileHolds(t, s, "sesame") {
		t.Fatal("the content is readable on the disk")
	}
	s = openWith(t, s.db, keyOf(1))
	if locked, _ := s.Locked(); !hasContents(s, "a", "sesame-3", "sesame-2") || len(locked) != 0 || len(s.Damaged()) != 0 {
		t.Errorf("with its key: %v locked, damaged %v", locked, s.Damaged())
	}
}

// Without the right key nothing is lost: the contents are there when it is back.
func TestContentsOfAnotherKey(t *testing.T) {
	s := openWith(t, newStore(t).db, keyOf(1))
	put(t, s, Write{Key: "a", Body: []byte("sesame-1"), Hash: hashOf("1")}, Write{Key: "b", Body: []byte("sesame-b"), Hash: hashOf("b")})
	complete, _ := s.Get("b")
	put(t, s, content("gone", "sesame"))
	put(t, s, deletion("gone")) // of no interest
	for name, keys := range map[string][][]byte{"no key": nil, "another key": {keyOf(2)}} {
		s = openWith(t, s.db, keys...)
		encryptAll(t, s)
		o, _ := s.Get("a")
		locked, with := s.Locked()
		if !o.Withheld || !slices.Equal(locked, []string{"a", "b"}) || !slices.Equal(with, []string{pki.Fingerprint(keyOf(1))}) || len(s.Damaged()) != 0 {
			t.Errorf("%s: %+v; %v are locked with %v, damaged %v", name, o, locked, with, s.Damaged())
		}
		if changed, err := s.Merge(o); changed || err != nil {
			t.Errorf("%s: what another host has without its content replaces what is here: %v", name, err)
		}
	}
	if changed, err := s.Merge(complete); !changed || err != nil || !hasContents(s, "b", "sesame-b") {
		t.Errorf("a content that another host gives back is not taken: %v", err)
	}
	if locked, _ := s.Locked(); !slices.Equal(locked, []string{"a"}) {
		t.Errorf("then %v are locked", locked)
	}
	s = openWith(t, s.db, keyOf(2), keyOf(1))
	if !hasContents(s, "a", "sesame-1") || !hasContents(s, "b", "sesame-b") {
		t.Error("with both keys, contents are missing")
	}
}

func TestAnotherKeyTakesOver(t *testing.T) {
	s := openWith(t, newStore(t).db, keyOf(1))
	put(t, s, Write{Key: "a", Body: []byte("sesame-1"), Hash: hashOf("1")})
	put(t, s, Write{Key: "a", Body: []byte("sesame-2"), Hash: hashOf("2")})
	s = openWith(t, s.db, keyOf(2), keyOf(1))
	encryptAll(t, s)
	if fileHolds(t, s, pki.Fingerprint(keyOf(1))) {
		t.Error("something is still encrypted with the former key")
	}
	if s = openWith(t, s.db, keyOf(2)); !hasContents(s, "a", "sesame-2", "sesame-1") {
		t.Error("the present key does not open everything")
	}
}

// What an earlier release has written is encrypted without being written anew for others.
func TestReadableContentsAreEncrypted(t *testing.T) {
	s := newStore(t)
	if err := s.Trace(func(string) bool { return true }); err != nil {
		t.Fatal(err)
	}
	put(t, s, Write{Key: "a", Body: []byte("sesame-1"), Hash: hashOf("1")}) // not private yet
	put(t, s, Write{Key: "a", Body: []byte("sesame-2"), Hash: hashOf("2")})
	s = openWith(t, s.db) // private, and readable
	put(t, s, Write{Key: "a", Body: []byte("sesame-3"), Hash: hashOf("3")})
	before, _ := s.Get("a")
	s = openWith(t, s.db, keyOf(1))
	if !fileHolds(t, s, "sesame") {
		t.Fatal("nothing is readable: the test shows nothing")
	}
	encryptAll(t, s)
	if fileHolds(t, s, "sesame") {
		t.Error("contents are still readable")
	}
	s = openWith(t, s.db, keyOf(1))
	if after, _ := s.Get("a"); !hasContents(s, "a", "sesame-3", "sesame-2", "sesame-1") || !bytes.Equal(encode(after), encode(before)) {
		t.Errorf("it was %+v and is %+v", before, after)
	}
}

// changeKeysUntilKilled encrypts everything with one key and the other in turn.
func changeKeysUntilKilled(path string) error {
	for n := 1; ; n++ {
		db, _, err := OpenDB(path)
		if err != nil {
			return err
		}
		s, err := openKeyed(db, n)
		if err == nil {
			err = s.Encrypt()
		}
		if err == nil {
			err = s.Scrub()
		}
		if err != nil {
			return err
		}
		fmt.Println(n)
		if err := db.Close(); err != nil {
			return err
		}
	}
}

// openKeyed opens a store with two keys, of which the first changes with n.
func openKeyed(db *bbolt.DB, n int) (*Store, error) {
	s, err := OpenStore(db, "child", func() time.Time { return epoch })
	if err != nil {
		return nil, err
	}
	s.KeepPrivate(Privacy{Private: func(string) bool { return true }, Door: func() bool { return true }})
	return s, s.Decrypt(keyOf(byte(1+n%2)), keyOf(byte(2-n%2)))
}

func TestKill9WhileTheKeyChanges(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state"+changingKeys)
	db := openDB(t, path)
	s, err := openKeyed(db, 0)
	if err != nil {
		t.Fatal(err)
	}
	const objects = 50
	body := func(i int) string { return fmt.Sprint("sesame", strings.Repeat("x", i*97)) }
	for i := range objects {
		put(t, s, Write{Key: fmt.Sprint(i), Body: []byte(body(i)), Hash: hashOf(fmt.Sprint(i))})
	}
	for round := range 6 {
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
		killAfter(t, path, 1+round%4)
		db = openDB(t, path)
		if s, err = openKeyed(db, 0); err != nil {
			t.Fatal(err)
		}
		for i := range objects {
			if o, _ := s.Get(fmt.Sprint(i)); string(o.Body) != body(i) {
				t.Fatalf("round %d: object %d is %+v", round, i, o)
			}
		}
		if len(s.Damaged()) > 0 || fileHolds(t, s, "sesame") {
			t.Fatalf("round %d: damaged %v, or readable", round, s.Damaged())
		}
	}
}
