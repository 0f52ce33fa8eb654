package health

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/file"
)

const (
	// probeInterval is the interval of test writes while they succeed.
	probeInterval = 30 * time.Second
	// probeWait is how long Storage.Err waits for a test write. The next call collects the result of a slower write.
	probeWait    = time.Second
	stalledAfter = 20 * time.Second
)

// Directory is a directory that the agent uses.
type Directory struct {
	Key  string // in picketd.yaml
	Path string
	Sync bool // its files must survive a power cut
	// ReadOnly means that the directory is only tested for a disk that hangs.
	ReadOnly bool
}

// StallError reports a directory whose disk hangs.
type StallError struct{ Directory }

func (e StallError) Error() string { return fmt.Sprintf("%v: %s (%s)", file.ErrHangs, e.Key, e.Path) }

// Storage verifies with test writes that the host can save. An idle agent writes nothing else, and would not notice a full, read-only or
// hung disk until the next change arrives. It is not safe for concurrent use.
type Storage struct {
	dir   Directory
	write func(Directory) error

	running <-chan error // the result of the test that is in progress; nil if there is none
	started time.Time    // of the last test
	err     error        // of the last test that has finished
}

// NewStorage returns a Storage that tests a directory.
func NewStorage(dir Directory) *Storage { return &Storage{dir: dir, write: testWrite} }

// Err returns why the host cannot save, or nil. It starts a test if one is due, and never blocks on a disk that hangs.
func (s *Storage) Err() error {
	if s.running == nil && (s.err != nil || time.Since(s.started) >= probeInterval-probeWait) {
		result := make(chan error, 1)
		s.running, s.started = result, time.Now()
		go func() { result <- s.testDirectory() }()
	}
	if s.running == nil {
		return s.err
	}
	select {
	case s.err = <-s.running:
		s.running = nil
	case <-time.After(probeWait):
		if time.Since(s.started) >= stalledAfter {
			return StallError{s.dir}
		}
	}
	return s.err
}

func (s *Storage) testDirectory() error {
	err := s.write(s.dir)
	if err == nil {
		return nil
	}
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		err = errno // without the name of the temporary file
	}
	return cmp.Or(ExplainImmutable(s.dir.Path), fmt.Errorf("%w: cannot write to %s (%s)", err, s.dir.Key, s.dir.Path))
}

// WatchDirectories returns a check that reports the first directory with a problem. A disk that hangs does not stop the tests of the others.
func WatchDirectories(dirs ...Directory) func() error {
	var all []*Storage
	for _, dir := range dirs {
		all = append(all, NewStorage(dir))
	}
	return func() (first error) {
		for _, s := range all {
			first = cmp.Or(first, s.Err())
		}
		return first
	}
}

// testWrite writes one block to a new file. If the directory does not exist yet, it tests the parent in which it will be created.
func testWrite(dir Directory) error {
	if dir.ReadOnly {
		_, _ = os.Stat(dir.Path) // the readers of the directory report errors
		return nil
	}
	f, err := createUnnamed(dir.Path)
	if parent := filepath.Dir(dir.Path); errors.Is(err, fs.ErrNotExist) && parent != dir.Path && !dir.Sync {
		return testWrite(Directory{Path: parent})
	}
	if err != nil {
		return err
	}
	if _, err = f.Write(make([]byte, 4096)); err == nil && dir.Sync {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// createUnnamed creates a file that log shippers do not see and that a crash does not leave behind.
func createUnnamed(dir string) (*os.File, error) {
	f, err := os.OpenFile(dir, unix.O_TMPFILE|os.O_WRONLY, 0o600)
	if !errors.Is(err, unix.EOPNOTSUPP) { // as on NFS
		return f, err
	}
	f, err = os.CreateTemp(dir, ".picket-test-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
