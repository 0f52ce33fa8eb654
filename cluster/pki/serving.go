package pki

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// reloadCheckInterval is how long new files may wait to be seen by who asks for the identity: every signature that is checked does.
const reloadCheckInterval = time.Second

// Serving is a host's identity on its listeners. It takes up new files without a restart: every handshake looks whether they
// have changed, which costs four stats.
type Serving struct {
	dir     string
	renewed string // see ReadRenewedIdentity
	now     func() time.Time
	report  func(error)

	mu        sync.Mutex
	id        *Identity
	config    *tls.Config // made from id
	fileInfos []os.FileInfo
	lastCheck time.Time
	// The clock may be set yet: the administrator's certificate is not valid now, which was reported, or the renewed one is not.
	invalidTime, renewedInvalidTime bool
}

// NewServing reads the identity in dir. One that is not valid now is served all the same, and reported: clients refuse it, but
// the host's unix socket and its pods do not depend on it. Later files that cannot be used, or are another host's, leave the present
// identity in place; report, which may be called from any goroutine, hears why, once for each change, and hears nil when new files were
// taken up.
func NewServing(dir string, now func() time.Time, report func(error)) (*Serving, error) {
	return NewRenewedServing(dir, "", now, report)
}

// NewRenewedServing is NewServing for a host whose certificate the fleet renews, see ReadRenewedIdentity.
func NewRenewedServing(dir, renewed string, now func() time.Time, report func(error)) (*Serving, error) {
	s := &Serving{dir: dir, renewed: renewed, now: now, report: report}
	var err error
	s.fileInfos = s.statFiles()
	s.id, s.renewedInvalidTime, err = readRenewed(dir, renewed, now())
	switch {
	case errors.Is(err, ErrNotNow):
		s.invalidTime = true
		s.reportResult(fmt.Errorf("clients will refuse this host: %w", err))
	case err != nil:
		return nil, fmt.Errorf("cannot use the certificates of this host: %w", err)
	}
	s.config = s.configOf(s.id)
	return s, nil
}

// Watch takes later files from another directory. What is there now is known already.
func (s *Serving) Watch(dir string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dir = dir
	s.fileInfos, s.invalidTime, s.renewedInvalidTime = s.statFiles(), false, false
}

// Identity is the present one, or that of a second ago; it is not changed any more.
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

// TLSConfig is for a server: TLS 1.3, and client certificates, when there are any, verified with the fleet's authorities.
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
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return id.servingCertificate(s.now()), nil },
		ClientCAs:      id.Authorities,
		ClientAuth:     tls.VerifyClientCertIfGiven,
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
		// Other hosts ask for a padded answer to check the MTU. It must leave in one segment, also if it is the first.
		DynamicRecordSizingDisabled: true,
	}
}

// reloadAndReport reads the files again when they have changed since they were last read.
func (s *Serving) reloadAndReport() {
	if changed, err := s.reloadIfChanged(); changed {
		s.reportResult(err)
	}
}

func (s *Serving) reportResult(err error) {
	if s.report != nil {
		s.report(err)
	}
}

func (s *Serving) reloadIfChanged() (changed bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.statFiles()
	s.lastCheck = time.Now()
	unchanged := sameFiles(now, s.fileInfos)
	if unchanged && !s.invalidTime && !s.renewedInvalidTime {
		return false, nil
	}
	id, renewedEarly, err := readRenewed(s.dir, s.renewed, s.now())
	reported := s.invalidTime
	s.fileInfos, s.invalidTime, s.renewedInvalidTime = now, errors.Is(err, ErrNotNow), renewedEarly
	if unchanged && (s.invalidTime || renewedEarly && !reported) { // nothing is new
		return false, nil
	}
	if err == nil && id.Node() != s.id.Node() {
		err = fmt.Errorf("%s is the certificate of %s, and this host is %s: copy this host's own files there", filepath.Join(s.dir, FileHost), id.Node(), s.id.Node())
	}
	if err == nil {
		err = id.Supersedes(s.id, s.dir)
	}
	if err != nil {
		return true, fmt.Errorf("new certificates are not used: %w", err)
	}
	s.id, s.config = id, s.configOf(id)
	return true, nil
}

// statFiles describes the files; nil stands for one that cannot be looked at.
func (s *Serving) statFiles() []os.FileInfo {
	var infos []os.FileInfo
	for _, path := range []string{filepath.Join(s.dir, FileCA), filepath.Join(s.dir, FileHost), filepath.Join(s.dir, FileHostKey), s.renewed} {
		info, err := os.Stat(path)
		if err != nil {
			info = nil
		}
		infos = append(infos, info)
	}
	return infos
}

func sameFiles(a, b []os.FileInfo) bool {
	for i := range a {
		if (a[i] == nil) != (b[i] == nil) {
			return false
		}
		if a[i] != nil && (!os.SameFile(a[i], b[i]) || a[i].Size() != b[i].Size() || !a[i].ModTime().Equal(b[i].ModTime()) || a[i].Mode() != b[i].Mode()) {
			return false
		}
	}
	return true
}
