package recovery

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/host/health"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/archive"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/manifest/losses"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/file"
)

// snapshotRate is how many bytes of objects per second a door saves at most, on average. A large state gets fewer snapshots.
const snapshotRate = 64 << 10

// lastSnapshot is the newest snapshot of this host's present fleet.
type lastSnapshot struct {
	header                    // without its entries
	content [sha256.Size]byte // see contentOf
	path    string            // "" if there is none
	info    os.FileInfo       // when the file was last known to be readable; nil if it is not
}

func newLastSnapshot(h header, path string) lastSnapshot {
	content := contentOf(h.Entries)
	h.Entries = nil
	return lastSnapshot{header: h, content: content, path: path}
}

func (s lastSnapshot) isIntact() bool {
	if s.info == nil {
		return false
	}
	now, err := os.Stat(s.path)
	return err == nil && now.Size() == s.info.Size() && now.ModTime().Equal(s.info.ModTime())
}

// stateKeys returns the keys, the first of which encrypts.
func (m *Manager) stateKeys() [][]byte { return m.Fleet.Settings.StateKeys.Keys }

func (m *Manager) owner() archive.Owner {
	if m.Standalone {
		return archive.Owner{}
	}
	return archive.Owner{Fleet: m.Fleet.Settings.Name, Authorities: archive.AuthoritySums(m.Fleet.Identity())}
}

func (m *Manager) findLastSnapshot() (s lastSnapshot, entries []entry) {
	files, _ := listFiles(m.Dir) // the next snapshot reports the error
	own := m.owner()
	for _, f := range files {
		path := filepath.Join(m.Dir, f.name())
		h, err := readHeader(path)
		if err == nil && h.Owner.Fleet == own.Fleet && (m.Standalone || h.Owner.Shares(own)) {
			s, entries = newLastSnapshot(h, path), h.Entries
			if _, err = decryptSnapshot(path, m.stateKeys()); err == nil {
				s.info, err = os.Stat(path)
			}
		}
		if err != nil {
			m.Warn(reasons.SnapshotUnreadable, fmt.Errorf("cannot read %s: %w", path, err))
		}
		if s.path != "" {
			break
		}
	}
	return s, entries
}

// isTracked reports whether a change of an object calls for a snapshot.
func isTracked(key string) bool {
	_, isRange := nodes.OfRangeKey(key)
	return (objects.IsUserKey(key) && !objects.IsJobKey(key)) || objects.IsRevocation(key) || isRange
}

func (m *Manager) entriesOf(list []cluster.Object) (entries []entry, size int) {
	for _, o := range list {
		size += len(o.Body)
		if !isTracked(o.Key) || (o.Withheld && !o.Deleted) {
			continue
		}
		e := entry{Key: o.Key, Generation: o.Version.Generation, Hash: slices.Clone(o.Version.Hash[:]), Deleted: o.Deleted, Author: o.Author, Time: o.Time}
		ref, _ := objects.RefOf(o.Key)
		if host, isRange := nodes.OfRangeKey(o.Key); isRange {
			e.Ephemeral = m.mayBeForgotten(host)
		} else if ref.Kind == manifest.KindNode {
			e.Ephemeral = m.mayBeForgotten(ref.Name)
		}
		if objects.IsRevocation(o.Key) {
			if r, err := objects.ReadRevocation(o); err == nil {
				e.Revocation = &r
			}
		}
		entries = append(entries, e)
	}
	return entries, size
}

func (m *Manager) mayBeForgotten(host string) bool {
	s, listed := m.Fleet.Roster.Standing(host)
	return !listed || s.Temporary || m.Fleet.Roster.IsEphemeral(host)
}

// contentOf returns a sum that ignores new signatures and the compaction of tombstones. It is zero if there are no objects.
func contentOf(entries []entry) (sum [sha256.Size]byte) {
	for _, e := range entries {
		if !e.Deleted {
			sum = sha256.Sum256(slices.Concat(sum[:], []byte(e.Key), e.Hash))
		}
	}
	return sum
}

// updateSnapshot writes a snapshot unless the last one is current.
func (m *Manager) updateSnapshot(ctx context.Context) error {
	if len(m.stateKeys()) == 0 {
		return errors.New("this door takes no snapshots, because it has no state key to encrypt them")
	}
	key := m.stateKeys()[0]
	h := header{Format: snapshotFormat, Time: m.Now().UTC(), Owner: m.owner(), State: m.State.Created, Key: pki.Fingerprint(key)}
	usable := m.last.path == "" ||
		(m.last.isIntact() && m.last.Key == h.Key && m.last.State.Equal(h.State) && bytes.Equal(m.last.Owner.Authorities, h.Owner.Authorities))
	if usable && !m.unsaved {
		return nil
	}
	all, size := m.Store.All(), 0
	h.Entries, size = m.entriesOf(all)
	if usable && contentOf(h.Entries) == m.last.content {
		m.unsaved = false
		return nil
	}
	m.nextSnapshot = m.Now().Add(max(Interval/2, time.Duration(size/snapshotRate)*time.Second))
	b, err := m.Registry.CreateBackup(ctx, all)
	if err != nil {
		return err
	}
	data, err := encodeSnapshot(h, b, key)
	if err == nil {
		err = m.saveSnapshot(h, data)
	}
	m.unsaved = err != nil
	if err != nil {
		if errno, ok := errors.AsType[syscall.Errno](err); ok {
			err = errno // without the file's name, which changes with every attempt
		}
		return fmt.Errorf("cannot write a snapshot to %s: %w", m.Dir, cmp.Or(health.ExplainImmutable(m.Dir), err))
	}
	return nil
}

func (m *Manager) saveSnapshot(h header, data []byte) error {
	files, err := listFiles(m.Dir)
	if err = cmp.Or(err, os.MkdirAll(m.Dir, 0o700)); err != nil {
		return err
	}
	interrupted, _ := filepath.Glob(file.Temporary(filepath.Join(m.Dir, "*"+losses.SnapshotSuffix))) // the pattern is valid
	next := snapshotFile{number: 1, time: h.Time, size: int64(len(data))}
	if len(files) > 0 {
		next.number = files[0].number + 1
	}
	path := filepath.Join(m.Dir, next.name())
	if err := file.Replace(path, data, 0o600); err != nil {
		return err
	}
	m.last = newLastSnapshot(h, path)
	m.markState(h.Entries)
	m.last.info, err = os.Stat(path)
	for _, f := range expired(slices.Insert(files, 0, next)) {
		err = errors.Join(err, os.Remove(filepath.Join(m.Dir, f.name())))
	}
	for _, path := range interrupted {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

// dropOldSnapshots limits the age of snapshots on a fleet that does not change. It keeps all while the newest one is unusable.
func (m *Manager) dropOldSnapshots() error {
	if m.Now().Sub(m.droppedOld) < time.Hour || !m.last.isIntact() {
		return nil
	}
	files, err := listFiles(m.Dir)
	for _, f := range replacedLongAgo(files, m.Now()) {
		if path := filepath.Join(m.Dir, f.name()); path != m.last.path {
			err = errors.Join(err, os.Remove(path))
		}
	}
	if err != nil {
		return fmt.Errorf("cannot delete old snapshots: %w", err)
	}
	m.droppedOld = m.Now()
	return nil
}

// dropSnapshots deletes the snapshots of a former door, once it has deleted the Secrets in its state.
func (m *Manager) dropSnapshots() error {
	if !file.Exists(m.Dir) || len(m.Store.Spare()) > 0 {
		return nil
	}
	m.last, m.unsaved = lastSnapshot{}, true
	if err := os.RemoveAll(m.Dir); err != nil {
		return fmt.Errorf("cannot delete the snapshots, which a plain host must not keep: %w", err)
	}
	return nil
}

// Snapshots implements losses.Service.
func (m *Manager) Snapshots() ([]losses.Snapshot, error) {
	files, err := listFiles(m.Dir)
	list := []losses.Snapshot{}
	for _, f := range files {
		h, err := readHeader(filepath.Join(m.Dir, f.name()))
		if err == nil {
			_, err = h.findKey(m.stateKeys())
		}
		s := losses.Snapshot{Name: f.name(), Time: f.time, Error: nodes.MessageOf(err)}
		for _, e := range h.Entries {
			if e.Deleted || !objects.IsUserKey(e.Key) {
				continue
			}
			s.Objects++
			if o, ok := m.Store.Get(e.Key); !ok || o.Deleted || o.Withheld {
				s.Absent = append(s.Absent, e.Key)
			}
		}
		list = append(list, s)
	}
	return list, err
}

// ReadSnapshot implements losses.Service.
func (m *Manager) ReadSnapshot(name string) (b backup.File, err error) {
	files, err := listFiles(m.Dir)
	if err != nil {
		return b, err
	}
	if !slices.ContainsFunc(files, func(f snapshotFile) bool { return f.name() == name }) {
		return b, apierrors.NewBadRequest(fmt.Sprintf("%s has no snapshot %q in %s: see picket restore --list", m.Node.Name, name, m.Dir))
	}
	b, err = readSnapshot(filepath.Join(m.Dir, name), m.stateKeys())
	if err != nil {
		return b, apierrors.NewBadRequest(fmt.Sprintf("cannot read %s: %v", name, err))
	}
	return b, nil
}
