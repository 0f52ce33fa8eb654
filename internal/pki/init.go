package pki

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/picketd/picket/internal/sys/file"
)

// Init creates a fleet's authority and first gossip key in dir, on an administrator's machine. It replaces nothing, and returns fs.ErrExist
// if there is an authority. It completes a run that crashed. For a new fleet, see InitFleet.
func Init(dir, cluster string, now time.Time) (a *Authority, g GossipKeys, err error) {
	return initDirectory(dir, cluster, nil, now)
}

// initDirectory is Init for an authority with organizational units.
func initDirectory(dir, cluster string, units []string, now time.Time) (a *Authority, g GossipKeys, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, g, fmt.Errorf("cannot create the CA directory: %w", err)
	}
	err = withDirLock(dir, func() error {
		for _, name := range []string{FileCA, FileHost} {
			if err := checkNotExist(filepath.Join(dir, name)); err != nil {
				return err
			}
		}
		// The authority is written last, because it marks the directory as complete.
		path := filepath.Join(dir, FileGossipKeys)
		g, err = ReadGossipKeys(path)
		if errors.Is(err, fs.ErrNotExist) {
			g, err = firstGossipKey(dir, now)
		}
		if err != nil {
			return err
		}
		a, err = loadOrCreateAuthority(dir, pkix.Name{CommonName: cluster, OrganizationalUnit: units}, now, &Start{})
		if err != nil {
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
		return fmt.Errorf("cannot create the directory for the host's certificate: %w", err)
	}
	if found, err := pathExists(filepath.Join(dir, FileCAKey)); err != nil {
		return err
	} else if found {
		return fmt.Errorf("%s contains %s, which must not be copied to a host: write the host's files to another directory", dir, FileCAKey)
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
		return fmt.Errorf("cannot create the directory of %s: %w", path, err)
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
	lock, err := file.TryLockDir(dir)
	if errors.Is(err, file.ErrLocked) {
		return fmt.Errorf("another process is creating certificates in %s: wait for it to finish", dir)
	} else if err != nil {
		return err
	}
	defer lock.Close()
	return f()
}

// newFleetMark is the prefix of an organizational unit in the authority of a new fleet; the newest fleet level at the time follows. A host
// cannot detect by itself that its fleet is new: its disk is also empty after a reinstallation. Releases that do not know the mark ignore
// it.
const newFleetMark = "picket:new-fleet-"

// InitFleet is Init for a fleet that does not exist yet. Its hosts start at the given fleet level, and do not wait for hosts of older
// releases.
func InitFleet(dir, cluster string, level uint, now time.Time) (*Authority, GossipKeys, error) {
	return initDirectory(dir, cluster, []string{newFleetMark + strconv.FormatUint(uint64(level), 10)}, now)
}

// InitialLevel returns the fleet level at which a new fleet with this host's authorities starts. It is 0 if one of them was not created
// by InitFleet.
func (id *Identity) InitialLevel() (level uint) {
	for _, authority := range id.authorities {
		if isRenewer(authority) {
			continue
		}
		marked := markedLevel(authority)
		if marked == 0 {
			return 0
		}
		if level == 0 || marked < level {
			level = marked
		}
	}
	return level
}

func markedLevel(authority *x509.Certificate) uint {
	for _, unit := range authority.Subject.OrganizationalUnit {
		if number, ok := strings.CutPrefix(unit, newFleetMark); ok {
			level, _ := strconv.ParseUint(number, 10, 16) // 0 if it is not a number
			return uint(level)
		}
	}
	return 0
}
