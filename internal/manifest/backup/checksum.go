package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/picketd/picket/internal/manifest"
)

// Index lists the original content of a file, so that removed objects can be detected.
type Index struct {
	Objects []string `json:"objects"`     // keys
	Secrets int      `json:"secretCount"` // only their number: their names are encrypted
}

// AddChecksums sets the checksum of every object and Secret, and the file's index. Call it before the Secrets are encrypted.
func (f *File) AddChecksums(secrets []Object) error {
	f.Index = &Index{Objects: []string{}, Secrets: len(secrets)}
	for _, list := range [][]Object{f.Objects, secrets} {
		for i := range list {
			sum, err := list[i].checksum()
			if err != nil {
				return fmt.Errorf("cannot read %s: %w", list[i].Key, err)
			}
			list[i].Checksum = sum
		}
	}
	for _, o := range f.Objects {
		f.Index.Objects = append(f.Index.Objects, o.Key)
	}
	return nil
}

// checksum covers the fields of format 1. It does not depend on white space, escapes or the order of keys.
func (o Object) checksum() ([]byte, error) {
	body, err := decodeTree(o.Body)
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal([]any{o.Key, o.Generation, o.Birth, o.Author, o.Time.UTC(), body, o.Hash, o.Content, append([][]byte{}, o.Past...)})
	sum := sha256.Sum256(text)
	return sum[:], err
}

// decodeTree decodes a JSON object and keeps the digits of its numbers.
func decodeTree(text []byte) (tree map[string]any, err error) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	err = decoder.Decode(&tree)
	return tree, err
}

// Verify returns an error, with advice for the user, if the object was changed after the backup.
func (o Object) Verify() error {
	var err error
	if len(o.Checksum) == 0 {
		err = o.verifyHashes()
	} else if sum, _ := o.checksum(); !bytes.Equal(sum, o.Checksum) {
		err = errors.New("it does not match its checksum")
	}
	if err != nil {
		return errChanged(err)
	}
	return nil
}

func errChanged(how error) error {
	return fmt.Errorf("the object was changed or damaged after the backup: %w; restore it from another copy of the backup, or review it and use "+
		"--accept-changed", how)
}

// Verify checks the file's objects and its decrypted Secrets. It returns the objects to restore, and a refusal for each object that was
// changed or is missing. With acceptChanged it returns changed objects as new versions, and ignores missing ones.
func (f File) Verify(secrets []Object, withSecrets, acceptChanged bool) (restore []Object, refused []Result) {
	present := map[string]bool{}
	for _, o := range slices.Concat(f.Objects, secrets) {
		present[o.Key] = true
		err := o.Verify()
		if f.Index != nil && len(o.Checksum) == 0 {
			err = errChanged(errors.New("it has no checksum"))
		}
		if err != nil && acceptChanged {
			o, err = o.asNewVersion()
		}
		if err != nil {
			refused = append(refused, Result{Object: nameOf(o.Key), Outcome: Refused, Message: err.Error()})
			continue
		}
		restore = append(restore, o)
	}
	if f.Index == nil || acceptChanged {
		return restore, refused
	}
	const fix = "; use another copy of the backup, or use --accept-changed if this is intended"
	for _, key := range f.Index.Objects {
		if !present[key] {
			refused = append(refused, Result{Object: nameOf(key), Outcome: Refused, Message: "the object was removed from the file after the backup" + fix})
		}
	}
	if missing := f.Index.Secrets - len(secrets); withSecrets && missing > 0 {
		message := fmt.Sprintf("%d of %d Secrets were removed from the file after the backup", missing, f.Index.Secrets)
		refused = append(refused, Result{Object: "secrets", Outcome: Refused, Message: message + fix})
	}
	return restore, refused
}

// nameOf returns the name of an object in a Result.
func nameOf(key string) string {
	if parts := strings.SplitN(key, "/", 3); len(parts) == 3 {
		return manifest.Ref{Kind: parts[0], Namespace: parts[1], Name: parts[2]}.String()
	}
	return key
}
