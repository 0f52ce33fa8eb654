package pki

import (
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/picketd/picket/internal/file"
)

// Init creates a fleet's authority and first gossip key in dir, on an administrator's machine. It replaces nothing, and returns fs.ErrExist
// if there is an authority. It completes a run that crashed. For a new fleet, see InitFleet.
func Init(dir, cluster string, now time.Time) (a *Authority, g GossipKeys, err error) {
	return initDirectory(dir, cluster, nil, now)
}

// initDirectory is Init for an authority with organizational units.
func initDirectory(dir, cluster string, units []string, now time.Time) (a *Authority, g GossipKeys, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, g, fmt.Errorf("cannot make the directory of the authority: %w", err)
	}
	err = withDirLock(dir, func() error {
		for _, name := range []string{FileCA, FileHost} {
			if err := checkNotExist(filepath.Join(dir, name)); err != nil {
				return err
			}
		}
		// The authority is written last, because it marks the directory as complete.
		path := filepath.Join(dir, FileGossipKeys)
		if g, err = ReadGossipKeys(path); errors.Is(err, fs.ErrNotExist) {
			g, err = firstGossipKey(dir, now)
		}
		if err != nil {
			return err
		}
		if a, err = loadOrCreateAuthority(dir, pkix.Name{CommonName: cluster, OrganizationalUnit: units}, now, &Start{}); err != nil {
			return err
		}
		return a.Record(dir, a.cert, "")
	})
	return a, g, err
}

// HostKit is the content of a host's certificate directory, as the administrator issues it.
type HostKit struct {
	CA     []byte // PEM
	Pair   Pair
	Gossip GossipKeys
}

// Write writes ca.crt, gossip.keys, host.key and host.crt in this order, so that a new host.crt is always usable. Without replace it
// returns fs.ErrExist if one of them exists. It refuses a directory with ca.key, which would be copied to the host with the rest.
func (k HostKit) Write(dir string, replace bool) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("cannot make the directory of the host's certificate: %w", err)
	}
	if found, err := pathExists(filepath.Join(dir, FileCAKey)); err != nil {
		return err
	} else if found {
		return fmt.Errorf("%s holds %s, which must not get to a host: a host's files go into another directory", dir, FileCAKey)
	}
	for _, name := range []string{FileCA, FileGossipKeys, FileHostKey, FileHost} {
		if err := checkNotExist(filepath.Join(dir, name)); err != nil && !(replace && errors.Is(err, fs.ErrExist)) {
			return err
		}
	}
	if err := file.Replace(filepath.Join(dir, FileCA), k.CA, 0o644); err != nil {
		return err
	}
	if err := file.Replace(filepath.Join(dir, FileGossipKeys), k.Gossip.text, 0o600); err != nil {
		return err
	}
	return WritePair(filepath.Join(dir, FileHost), filepath.Join(dir, FileHostKey), k.Pair)
}

// WriteSecret writes a file of mode 0600 and creates its directories. Without replace it returns fs.ErrExist if the file exists.
func WriteSecret(path string, data []byte, replace bool) error {
	if err := checkNotExist(path); err != nil && !(replace && errors.Is(err, fs.ErrExist)) {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("cannot make the directory of %s: %w", path, err)
	}
	return file.Replace(path, data, 0o600)
}

// checkNotExist returns fs.ErrExist if the path exists.
func checkNotExist(path string) error {
	found, err := pathExists(path)
	if found {
		return fmt.Errorf("%s: %w", path, fs.ErrExist)
	}
	return err
}

// withDirLock runs f with dir locked, or fails if it is locked already: two processes could each create an authority, or lose a key.
func withDirLock(dir string, f func() error) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	switch err := syscall.Flock(int(d.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); {
	case errors.Is(err, syscall.EWOULDBLOCK):
		return fmt.Errorf("another process makes certificates in %s: wait for it to end", dir)
	case err != nil:
		return fmt.Errorf("cannot lock %s: %w", dir, err)
	}
	return f()
}
