package joining

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/trust/follow"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/internal/sys/hostfiles"
)

// host.crt decides whether a host is in a fleet, so it is written last. The journal exists while files are written: with it, Recover knows
// that the files beside a missing host.crt are not the administrator's.
const fileJournal = ".joining"

const managedText = "# picketd maintains the files in this directory: this host has run picket init or picket join.\n"

// kit has the files of a host. RenewKey and Seeds may be empty.
type kit join.Founder

type hostFile struct {
	path string
	data []byte // empty if the host does not get this file
	mode os.FileMode
}

// files lists the files in the order in which they are written.
func (k kit) files(p Paths) []hostFile {
	var seeds []byte
	for _, seed := range k.Seeds {
		seeds = append(seeds, seed+"\n"...)
	}
	return []hostFile{
		{p.inPKI(pki.FileManaged), []byte(managedText), 0o644},
		{p.inPKI(pki.FileSeeds), seeds, 0o644},
		{p.inPKI(pki.FileCA), k.CA, 0o644},
		{p.GossipKeys, k.GossipKeys, 0o600},
		{p.inPKI(pki.FileRenewKey), k.RenewKey, 0o600},
		{p.inPKI(pki.FileHostKey), k.Key, 0o600},
		{p.inPKI(pki.FileHost), k.Cert, 0o644},
	}
}

func writeFiles(files []hostFile) error {
	for _, f := range files {
		if len(f.data) == 0 {
			continue
		}
		if err := os.MkdirAll(filepath.Dir(f.path), 0o700); err != nil {
			return err
		}
		if err := file.Replace(f.path, f.data, f.mode); err != nil {
			return err
		}
	}
	return nil
}

// verify checks a kit as picketd will at its start.
func (h *Host) verify(k kit, node string) (id *pki.Identity, err error) {
	if _, err := pki.ParseGossipKeys(k.GossipKeys); err != nil {
		return nil, fmt.Errorf("the fleet's gossip keys are invalid: %w", err)
	}
	err = h.withStaged(k, func(p Paths) error {
		id, err = pki.ReadIdentity(p.PKI, time.Now())
		if err != nil {
			return fmt.Errorf("the new certificate cannot be used: %s", strings.ReplaceAll(err.Error(), p.PKI+"/", ""))
		}
		if id.Node() != node {
			return fmt.Errorf("the certificate is for the host %s, but this host is %s: create a token for %[2]s, or set node.name in picketd.yaml", id.Node(), node)
		}
		return nil
	})
	return id, err
}

// withStaged calls f with a temporary copy of a kit.
func (h *Host) withStaged(k kit, f func(Paths) error) error {
	dir := filepath.Join(h.Scratch, "pki")
	defer func() { _ = os.RemoveAll(dir) }() // the next call or a reboot removes what is left
	p := Paths{PKI: dir, GossipKeys: filepath.Join(dir, pki.FileGossipKeys)}
	if err := writeFiles(k.files(p)); err != nil {
		return err
	}
	return f(p)
}

// commit writes the files of a host's first fleet.
func (h *Host) commit(k kit, id *pki.Identity, fleet string) (join.Membership, error) {
	if err := h.install(k); err != nil {
		return join.Membership{}, err
	}
	_ = os.RemoveAll(h.Scratch) // a reboot removes it too
	h.Log.Info("this host has joined a fleet", "fleet", fleet, "door", id.Door())
	local := slices.DeleteFunc(h.Fleet.Store.All(), func(o cluster.Object) bool { return !objects.IsRestorable(o) })
	return join.Membership{Host: id.Node(), Fleet: fleet, Door: id.Door(), Changed: true, LocalObjects: len(local)}, nil
}

// checkUnused returns an error if joining would replace or adopt a file.
func (p Paths) checkUnused() error {
	if err := p.Recover(); err != nil {
		return err
	}
	var found []string
	for _, f := range (kit{}).files(p) {
		if file.Exists(f.path) {
			found = append(found, f.path)
		}
	}
	if len(found) > 0 && !pki.IsManaged(p.PKI) { // otherwise picketd has written them
		return fmt.Errorf("this host has some files from a fleet, but no %s: remove %s", pki.FileHost, strings.Join(found, " "))
	}
	return nil
}

// install writes all files of a kit, or none.
func (p Paths) install(k kit) error {
	if err := p.checkUnused(); err != nil {
		return err
	}
	if err := p.RemoveAll(); err != nil {
		return err
	}
	journal := hostFile{p.inPKI(fileJournal), []byte("# picketd is writing the files of a fleet.\n"), 0o600}
	if err := writeFiles(append([]hostFile{journal}, k.files(p)...)); err != nil {
		// host.crt exists if only the sync of its directory has failed.
		return errors.Join(fmt.Errorf("%w: check the disk with df -h %s", err, p.PKI), remove(p.inPKI(pki.FileHost)), p.Recover())
	}
	_ = p.Recover() // removes the journal; the next start retries
	return nil
}

// RemoveAll removes the files that make the host a member, host.crt and its key first.
func (p Paths) RemoveAll() error {
	var paths []string
	for _, f := range slices.Backward((kit{}).files(p)) {
		if f.path != "" {
			paths = append(paths, f.path, f.path+hostfiles.DamagedSuffix)
		}
	}
	for _, path := range append(paths, p.inPKI(hostfiles.StateMark), p.inPKI(follow.FileFollowed)) {
		if err := remove(path); err != nil {
			return err
		}
	}
	return nil
}

// Recover removes the files of a join that was interrupted before it had written host.crt.
func (p Paths) Recover() error {
	journal := p.inPKI(fileJournal)
	if _, err := os.Lstat(journal); err != nil {
		return nil //nolint:nilerr // no join was interrupted
	}
	if !file.Exists(p.inPKI(pki.FileHost)) {
		for _, f := range (kit{}).files(p) {
			if err := errors.Join(remove(f.path), remove(file.Temporary(f.path))); err != nil {
				return fmt.Errorf("cannot undo an incomplete join: %w", err)
			}
		}
	}
	return remove(journal)
}

// replace replaces the files of a member, and restores them after an error. If picketd is killed between key and certificate, it starts
// with its copy of the last valid pair.
func (p Paths) replace(k kit) error {
	files := slices.DeleteFunc(k.files(p), func(f hostFile) bool { return len(f.data) == 0 || f.path == "" })
	before := slices.Clone(files)
	for i := range before {
		var err error
		before[i].data, err = os.ReadFile(before[i].path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	for i := range files {
		err := writeFiles(files[i : i+1])
		if err == nil {
			continue
		}
		for _, f := range before[:i] {
			if f.data == nil {
				err = errors.Join(err, remove(f.path))
			}
		}
		return errors.Join(err, writeFiles(before[:i]))
	}
	return nil
}

func remove(path string) error {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) { // a read-only file system refuses even that removal
		return nil
	}
	return os.Remove(path)
}
