// Package hostfiles lets the two directories of a host from picket init or picket join cover for each other. dataDir has a copy of the files
// in api.pki, and api.pki records that dataDir had a state.
package hostfiles

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/sys/file"
)

const (
	// CopyDir is in dataDir, and has the last valid files of api.pki.
	CopyDir = "pki.last"
	// StateMark is in api.pki, and has a Mark.
	StateMark = "state.json"
	// DamagedSuffix is added to a file that Repair replaces.
	DamagedSuffix = ".damaged"
)

// Mark is what shows that a state file is not the last one that the host had.
type Mark struct {
	// Created is a time at which the state file existed.
	Created time.Time `json:"created"`
	// Key and Generation identify the last change before a door's last snapshot.
	Key        string `json:"key,omitempty"`
	Generation uint64 `json:"generation,omitempty"`
}

// ReadMark returns zero if there is no readable Mark.
func ReadMark(pkiDir string) (m Mark) {
	if text, _ := os.ReadFile(filepath.Join(pkiDir, StateMark)); !utf8.Valid(text) || json.Unmarshal(text, &m) != nil {
		return Mark{}
	}
	return m
}

// Write replaces the Mark.
func (m Mark) Write(pkiDir string) error {
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return update(filepath.Join(pkiDir, StateMark), text)
}

func update(path string, data []byte) error {
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, data) {
		return nil
	}
	return file.Replace(path, data, 0o600)
}

// Copy copies a file, unless the copy is current.
func Copy(from, to string) error {
	data, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return update(to, data)
}

// Paths are the values of api.pki, cluster.gossipKeys and dataDir.
type Paths struct{ PKI, GossipKeys, DataDir string }

func (p Paths) copyOf(name string) string { return filepath.Join(p.DataDir, CopyDir, name) }

// extra is a file besides the certificates. renew.key is none, because administrators remove it on purpose.
type extra struct {
	path, copy string
	isValid    func(path string) bool
}

func (p Paths) extras() []extra {
	return []extra{
		{p.GossipKeys, p.copyOf(pki.FileGossipKeys), func(path string) bool { _, err := pki.ReadGossipKeys(path); return err == nil }},
		{filepath.Join(p.PKI, pki.FileSeeds), p.copyOf(pki.FileSeeds), hasSeed},
	}
}

func hasSeed(path string) bool {
	text, _ := os.ReadFile(path)
	for seed := range strings.FieldsSeq(string(text)) {
		if _, port, _ := net.SplitHostPort(seed); port != "" && !strings.ContainsFunc(seed, func(r rune) bool { return r < '!' || r > '~' }) {
			return true
		}
	}
	return false
}

// SaveCopy adds the other valid files to the copy of the certificates.
func (p Paths) SaveCopy() (err error) {
	for _, e := range p.extras() {
		if e.isValid(e.path) {
			err = errors.Join(err, Copy(e.path, e.copy))
		}
	}
	return err
}

// Repair replaces the files that are missing, damaged or outdated with their copies, and returns their paths. It leaves a host alone whose
// certificate and key were both removed, which is how a host leaves its fleet.
func (p Paths) Repair() (restored []string, err error) {
	inPKI := func(name string) string { return filepath.Join(p.PKI, name) }
	last, _ := pki.ReadIdentity(p.copyOf(""), time.Now())
	if last == nil || !pki.IsManaged(p.PKI) || (isMissing(inPKI(pki.FileHost)) && isMissing(inPKI(pki.FileHostKey))) {
		return nil, nil
	}
	restore := func(from, to string) {
		good, failed := os.ReadFile(from)
		if bad, _ := os.ReadFile(to); bytes.Equal(good, bad) {
			return
		} else if failed == nil && len(bad) > 0 {
			failed = update(to+DamagedSuffix, bad)
		}
		if failed == nil {
			failed = update(to, good)
		}
		if failed != nil {
			err = errors.Join(err, fmt.Errorf("cannot restore %s: %w", to, failed))
			return
		}
		restored = append(restored, to)
	}
	if id, _ := pki.ReadIdentity(p.PKI, time.Now()); id == nil || id.Supersedes(last, p.PKI) != nil {
		for _, name := range []string{pki.FileCA, pki.FileHostKey, pki.FileHost} {
			restore(p.copyOf(name), inPKI(name))
		}
	}
	for _, e := range p.extras() {
		if e.path != "" && !e.isValid(e.path) && e.isValid(e.copy) {
			restore(e.copy, e.path)
		}
	}
	return restored, err
}

func isMissing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}
