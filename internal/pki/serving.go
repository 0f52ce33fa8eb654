package pki

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/picketd/picket/internal/sys/file"
)

// reloadCheckInterval limits how often Identity checks the files for changes: it is called for every verified signature.
const reloadCheckInterval = time.Second

// reloadTimeout is how long a caller waits for that check. While the disk hangs, the current identity stays in use.
const reloadTimeout = time.Second

// Serving is a host's identity on its listeners. It reloads changed files: every handshake checks them, with four stat calls.
type Serving struct {
	dir     string
	renewed string // see ReadRenewedIdentity
	now     func() time.Time
	report  func(error)

	mu        sync.Mutex
	id        *Identity
	config    *tls.Config // built from id
	lastCheck time.Time

	disk file.Guard
	// reading is held while files are read, and is taken before mu. It guards dir and the fields below. A change of id needs both locks.
	reading   sync.Mutex
	fileInfos []os.FileInfo
	// The original (already reported) or the renewed certificate is outside its validity period. The clock may still be corrected.
	invalidTime, renewedInvalidTime bool
	ahead                           bool // the certificate in use was not valid yet at the last check
}

// NewServing reads the identity in dir; renewed is for ReadRenewedIdentity, and may be empty. An identity that is not valid now is reported
// and served anyway: clients refuse it, but the host's unix socket and its pods do not depend on it. If the files later become unusable or
// belong to another host, the current identity stays in use. report is called once per change, from any goroutine, with the error or with
// nil after a successful reload.
func NewServing(dir, renewed string, now func() time.Time, report func(error)) (*Serving, error) {
	if report == nil {
		report = func(error) {}
	}
	s := &Serving{dir: dir, renewed: renewed, now: now, report: report}
	var err error
	s.fileInfos = s.statFiles()
	s.id, s.renewedInvalidTime, err = readRenewed(dir, renewed, now())
	switch {
	case errors.Is(err, ErrNotNow):
		s.invalidTime = true
		s.report(fmt.Errorf("clients will reject this host's certificate: %w", err))
	case err != nil:
		return nil, fmt.Errorf("cannot use the certificates of this host: %w", err)
	}
	s.config = s.configOf(s.id)
	return s, nil
}

// Watch switches to another directory for later reloads. The files that are there now count as already loaded.
func (s *Serving) Watch(dir string) {
	s.reading.Lock()
	defer s.reading.Unlock()
	s.dir = dir
	s.fileInfos, s.invalidTime, s.renewedInvalidTime = s.statFiles(), false, false
}

// Identity returns the current identity, which may be up to a second old. The result is immutable.
func (s *Serving) Identity() *Identity {
	s.mu.Lock()
	due := time.Since(s.lastCheck) >= reloadCheckInterval
	s.mu.Unlock()
	if due {
		s.reloadAndReport()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.id
}

// TLSConfig returns a server configuration with TLS 1.3. Client certificates are optional, and verified with the fleet's authorities.
func (s *Serving) TLSConfig() *tls.Config {
	s.mu.Lock()
	defer s.mu.Unlock()
	config := s.config.Clone()
	config.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		s.reloadAndReport()
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.config, nil
	}
	return config
}

func (s *Serving) configOf(id *Identity) *tls.Config {
	return &tls.Config{
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			cert := id.servingCertificate(s.now())
			if hello != nil && hello.ServerName == JoinServerName {
				cert = id.withAuthorities(cert)
			}
			return cert, nil
		},
		ClientCAs:  id.Authorities,
		ClientAuth: tls.VerifyClientCertIfGiven,
		VerifyConnection: func(state tls.ConnectionState) error {
			if len(state.PeerCertificates) == 0 {
				return nil
			}
			return id.Vouches(state.PeerCertificates[0], state.VerifiedChains)
		},
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{"h2", "http/1.1"},
		Time:       s.now,
		// A resumed session would outlive the authority its certificate was checked with.
		SessionTicketsDisabled: true,
		// Other hosts request a padded response to check the MTU. It must be sent in one segment, even as the first response.
		DynamicRecordSizingDisabled: true,
	}
}

// reloadAndReport reads the files again when they have changed since they were last read.
func (s *Serving) reloadAndReport() {
	_ = s.disk.Do(reloadTimeout, func() error { // the agent's health check reports a disk that hangs
		if changed, err := s.reloadIfChanged(); changed {
			s.report(err)
		}
		return nil
	})
}

func (s *Serving) reloadIfChanged() (changed bool, err error) {
	s.reading.Lock()
	defer s.reading.Unlock()
	now := s.statFiles()
	s.mu.Lock()
	s.lastCheck = time.Now()
	s.mu.Unlock()
	unchanged := slices.EqualFunc(now, s.fileInfos, file.Unchanged)
	// An earlier certificate may be valid after the clock was set back.
	wasAhead := s.ahead
	s.ahead = s.now().Before(s.id.Certificate.Leaf.NotBefore)
	unchanged = unchanged && (wasAhead || !s.ahead || s.invalidTime)
	if unchanged && !s.invalidTime && !s.renewedInvalidTime {
		return false, nil
	}
	id, renewedEarly, err := readRenewed(s.dir, s.renewed, s.now())
	reported := s.invalidTime
	s.fileInfos, s.invalidTime, s.renewedInvalidTime = now, errors.Is(err, ErrNotNow), renewedEarly
	if unchanged && (s.invalidTime || (renewedEarly && !reported)) { // nothing is new
		return false, nil
	}
	if err == nil && id.Node() != s.id.Node() {
		err = fmt.Errorf("%s is the certificate of %s, but this host is %s: replace it with this host's own certificate and key", filepath.Join(s.dir, FileHost), id.Node(), s.id.Node())
	}
	if err == nil && !s.ahead {
		err = id.Supersedes(s.id, s.dir)
	}
	if err != nil {
		return true, fmt.Errorf("cannot use the new certificates: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.id, s.config = id, s.configOf(id)
	return true, nil
}

// statFiles returns the metadata of the identity's files, with nil for an inaccessible file.
func (s *Serving) statFiles() []os.FileInfo {
	var infos []os.FileInfo
	for _, path := range []string{filepath.Join(s.dir, FileCA), filepath.Join(s.dir, FileHost), filepath.Join(s.dir, FileHostKey), s.renewed} {
		info, _ := os.Stat(path)
		infos = append(infos, info)
	}
	return infos
}
