// Package boltfile opens bbolt files that may be damaged. bbolt trusts its pages, so every page is checked first.
package boltfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/internal/sys/file"
)

const (
	// lockTimeout is how long Open waits for another process to unlock the file, lockInterval how often it tries.
	lockTimeout  = time.Second
	lockInterval = 20 * time.Millisecond

	// initialMapSize reserves address space, not memory. A smaller file never needs a new mapping, which would wait for all
	// readers.
	initialMapSize = 64 << 20
	// growBy is the step by which the file grows.
	growBy = 128 << 10
)

// Open opens or creates a file as cluster.OpenDB describes. Before bbolt opens it, Open calls visit for every key and value, and then
// complete, which returns an error if records are missing. archived is the path to which a damaged file was moved or copied.
func Open(path string, visit visitor, complete func() error) (db *bbolt.DB, archived string, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("cannot open the state file %s: %w", path, err)
		}
	}()
	f, err := openLocked(path)
	if err != nil {
		return nil, "", err
	}
	info, err := f.Stat()
	intact := true
	if err == nil && info.Size() > 0 { // a new file is empty
		intact, err = Walk(f, visit)
	}
	if err == nil {
		if missing := complete(); missing != nil {
			err = fmt.Errorf("%w: %w", ErrCorrupt, missing)
		}
	}
	switch {
	case errors.Is(err, ErrCorrupt):
		archived, err = moveToArchive(path)
		if err == nil {
			_ = f.Close()
			f, err = openLocked(path)
		}
	case err == nil && !intact:
		archived, err = copyToArchive(path, f)
	}
	if err != nil {
		_ = f.Close()
		return nil, "", err
	}
	db, err = openBolt(path, f)
	if err != nil {
		return nil, archived, err
	}
	// bbolt syncs the new file, but not its directory entry.
	if err := file.SyncDir(filepath.Dir(path)); err != nil {
		return nil, archived, errors.Join(err, db.Close())
	}
	return db, archived, nil
}

// openLocked opens the file and locks it as bbolt does. It stays locked until the database is closed, so that no other process writes to
// the file during the check, or archives it a second time.
func openLocked(path string) (*os.File, error) {
	deadline := time.Now().Add(lockTimeout)
	for {
		f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			return nil, err
		}
		err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			if err = checkSameFile(f, path); err == nil {
				return f, nil
			}
		}
		_ = f.Close()
		if !errors.Is(err, syscall.EWOULDBLOCK) && !errors.Is(err, errMoved) {
			return nil, fmt.Errorf("cannot lock the file: %w", err)
		}
		if time.Now().After(deadline) {
			return nil, errors.New("the file is locked: another picketd is using it")
		}
		time.Sleep(lockInterval)
	}
}

var errMoved = errors.New("the file was moved")

// checkSameFile returns errMoved if the path now refers to another file: the previous holder of the lock may have archived f.
func checkSameFile(f *os.File, path string) error {
	opened, err := f.Stat()
	if err != nil {
		return err
	}
	if now, err := os.Stat(path); err != nil || !os.SameFile(now, opened) {
		return errMoved
	}
	return nil
}

func openBolt(path string, f *os.File) (db *bbolt.DB, err error) {
	defer func() {
		if r := recover(); r != nil {
			db, err = nil, errors.Join(fmt.Errorf("bbolt panicked: %v", r), f.Close())
		}
	}()
	db, err = bbolt.Open(path, 0o600, &bbolt.Options{
		Timeout: lockTimeout,
		// Damage to a free list on disk could go unnoticed. Without one, bbolt scans the file at start.
		NoFreelistSync:  true,
		FreelistType:    bbolt.FreelistMapType,
		InitialMmapSize: initialMapSize,
		OpenFile:        func(string, int, os.FileMode) (*os.File, error) { return f, nil },
	})
	if err != nil {
		return nil, err
	}
	db.AllocSize = growBy
	return db, nil
}

// archiveName returns an unused name for a damaged file.
func archiveName(path string) string {
	name := path + ".corrupt-" + time.Now().UTC().Format("20060102T150405Z")
	for try, n := name, 2; ; n++ {
		if _, err := os.Lstat(try); errors.Is(err, os.ErrNotExist) || n > 1000 {
			return try
		}
		try = fmt.Sprintf("%s-%d", name, n)
	}
}

func moveToArchive(path string) (string, error) {
	name := archiveName(path)
	if err := os.Rename(path, name); err != nil {
		return "", fmt.Errorf("the file is damaged and cannot be archived: %w", err)
	}
	return name, file.SyncDir(filepath.Dir(path))
}

func copyToArchive(path string, f *os.File) (name string, err error) {
	name = archiveName(path)
	to, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return "", fmt.Errorf("the file is damaged and cannot be copied: %w", err)
	}
	info, err := f.Stat()
	if err == nil {
		_, err = io.Copy(to, io.NewSectionReader(f, 0, info.Size()))
	}
	if err = errors.Join(err, to.Sync(), to.Close()); err != nil {
		return "", errors.Join(fmt.Errorf("the file is damaged and cannot be copied: %w", err), os.Remove(name))
	}
	return name, file.SyncDir(filepath.Dir(path))
}
