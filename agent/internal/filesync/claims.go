package filesync

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"unicode"

	"github.com/picketd/picket/agent/internal/store/changelog"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/sys/file"
)

const (
	originSuffix   = ".origin" // follows the path of the manifests directory
	maxOriginSize  = 4 << 20
	maxClaimLength = 100 // in characters, of a user and of a commit
)

// Claims reads the origin file, in which a client such as the Ansible collection says who has pushed each manifest file. Only calls from
// manifest.Directory use it.
type Claims struct {
	Directory string // of the manifests
	History   *changelog.Manager

	version fs.FileInfo       // of the origin file when it was last read
	origins map[string]origin // by the path below Directory
}

// origin is an entry of the origin file. Its digest must stay on this host, because the manifest file may have a Secret.
type origin struct {
	SHA256 string `json:"sha256"`
	history.Claim
}

// withClaim returns a write that records the client's claim about a file. It runs outside the loop, and its result in the loop.
func (m *Manager) withClaim(c manifest.FileChange, write func() error) func() error {
	if err := m.Claims.refresh(); err != nil {
		m.Log.Warn("the history will not say who has pushed the manifests; push them again, or remove the file", "file", m.Claims.path(), "error", err)
	}
	claim := m.Claims.of(c)
	return func() error { return m.Claims.History.WithClaim(c.Path, claim, write) }
}

func (c *Claims) path() string { return filepath.Clean(c.Directory) + originSuffix }

// of returns the claim for a file with this content; zero if there is none.
func (c *Claims) of(change manifest.FileChange) history.Claim {
	name, err := filepath.Rel(c.Directory, change.Path)
	o := c.origins[name]
	if err != nil || !strings.EqualFold(o.SHA256, hex.EncodeToString(change.Hash[:])) {
		return history.Claim{}
	}
	return history.Claim{User: sanitizeClaim(o.User), Commit: sanitizeClaim(o.Commit)}
}

// refresh reads the origin file if it has changed. It returns the error of an invalid file once. After an error, there are no claims.
func (c *Claims) refresh() error {
	info, err := os.Stat(c.path())
	if err != nil {
		c.version, c.origins = nil, nil
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	if file.Unchanged(c.version, info) {
		return nil
	}
	c.version = info
	c.origins, err = readOrigins(c.path())
	return err
}

func readOrigins(path string) (map[string]origin, error) {
	data, err := file.ReadRegular(path, maxOriginSize)
	if err != nil {
		return nil, err
	}
	var content struct {
		Files map[string]origin `json:"files"`
	}
	if err := json.Unmarshal(data, &content); err != nil {
		return nil, err
	}
	if content.Files == nil {
		return nil, errors.New("it lacks the field files")
	}
	for name, o := range content.Files {
		if o.SHA256 == "" || o.User == "" {
			return nil, fmt.Errorf("the entry %q needs the fields sha256 and user", sanitizeClaim(name))
		}
	}
	return content.Files, nil
}

// sanitizeClaim shortens a client's text, and replaces what could forge a row of a table or control a terminal.
func sanitizeClaim(text string) string {
	if len([]rune(text)) > maxClaimLength {
		text = fmt.Sprintf("%.*s…", maxClaimLength-1, text)
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}, text)
}
