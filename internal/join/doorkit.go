package join

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"github.com/picketd/picket/internal/pki"
)

// A door kit has all files of a door as one line of text. picket join accepts it in place of a token, and needs no other host then.
const kitPrefix = "picketdoor1_"

// IssueDoor returns the files of a door from the directory of the fleet's authority. The caller records the certificate.
func IssueDoor(dir string, a *pki.Authority, door pki.Host, now time.Time) (*Founder, error) {
	pair, err := a.IssueHost(door, now)
	if err != nil {
		return nil, err
	}
	keys, err := pki.ReadGossipKeys(filepath.Join(dir, pki.FileGossipKeys))
	if err != nil {
		return nil, err
	}
	f := &Founder{CA: a.TrustedPEM(), Cert: pair.Cert, Key: pair.Key, GossipKeys: keys.Text()}
	renewer, err := pki.ReadRenewer(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return f, nil
	} else if err == nil {
		f.RenewKey, err = renewer.KeyPEM()
	}
	return f, err
}

// Kit returns the files as a door kit.
func (f *Founder) Kit() string {
	text, _ := json.Marshal(f) // it has only bytes and strings
	return kitPrefix + base64.RawURLEncoding.EncodeToString(text)
}

// ParseKit reads a door kit. It returns nil and no error if the text is something else.
func ParseKit(text string) (*Founder, error) {
	body, ok := strings.CutPrefix(strings.Join(strings.Fields(strings.TrimPrefix(text, "\ufeff")), ""), kitPrefix)
	if !ok {
		return nil, nil
	}
	f := &Founder{}
	if data, err := base64.RawURLEncoding.DecodeString(body); err != nil || json.Unmarshal(data, f) != nil {
		return nil, errors.New("the door kit is incomplete or damaged: pass the whole output of picket pki door through a pipe or a file")
	}
	return f, nil
}
