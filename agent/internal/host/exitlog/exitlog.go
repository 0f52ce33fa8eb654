// Package exitlog keeps the exits of this host's daemons, with the end of each container's log, through updates and reboots.
//
// Each exit has two files in one directory: ID.json, and ID.tail with lines in the format of a container's log. They are outside the
// directories that log shippers read, and no name ends with .log.
package exitlog

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/protocol/exits"
	"github.com/picketd/picket/internal/sys/file"
)

// The limits of the record. With maxTailBytes, they bound its size.
const (
	Retention    = 14 * 24 * time.Hour
	maxPerDaemon = 64
	maxPerHost   = 512
)

const (
	suffixRecord = ".json"
	suffixTail   = ".tail"
)

// Store is the record of one host. It is safe for concurrent use.
type Store struct {
	dir string
	log *slog.Logger

	mu      sync.Mutex
	records []*record // in the order of their arrival
}

// record is the content of an ID.json.
type record struct {
	exits.Exit
	Daemon types.NamespacedName `json:"daemon"`
	// Serial orders the records, because the clock may be set back.
	Serial uint64 `json:"serial"`
	// LogPath is the container's whole log, which exists for a while.
	LogPath string `json:"logPath"`

	id string
}

// Open reads the record in dir. It removes the files that a power failure has left incomplete.
func Open(dir string, log *slog.Logger) *Store {
	s := &Store{dir: dir, log: log}
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the exits of daemons", "error", err)
	}

	known := map[string]bool{}
	for _, e := range entries {
		id, isRecord := strings.CutSuffix(e.Name(), suffixRecord)
		if !isRecord {
			continue
		}
		r := &record{id: id}
		data, err := os.ReadFile(s.path(id, suffixRecord))
		if err == nil && json.Unmarshal(data, r) == nil {
			s.records = append(s.records, r)
			known[id+suffixRecord], known[id+suffixTail] = true, true
		}
	}
	slices.SortFunc(s.records, func(a, b *record) int { return cmp.Compare(a.Serial, b.Serial) })

	for _, e := range entries {
		if !known[e.Name()] {
			_ = os.Remove(filepath.Join(dir, e.Name())) // the next agent tries again
		}
	}
	return s
}

func (s *Store) path(id, suffix string) string { return filepath.Join(s.dir, id+suffix) }

// Add records the exit of a container, and reports whether it is new. A second call for a container replaces the outcome and the end of the
// log. If the files cannot be written, as on a full disk, the exit is kept in memory.
func (s *Store) Add(daemon types.NamespacedName, containerID string, exit exits.Exit, logPath string) (isNew bool, err error) {
	hash := sha256.Sum256([]byte(containerID))
	r := &record{Exit: exit, Daemon: daemon, LogPath: logPath, id: fmt.Sprintf("%x", hash[:8])}
	tail, readErr := readTail(logPath)

	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.IndexFunc(s.records, func(o *record) bool { return o.id == r.id }); i >= 0 {
		s.records[i].Outcome = exit.Outcome
		return false, cmp.Or(s.save(s.records[i], tail), readErr)
	}
	if len(s.records) > 0 {
		r.Serial = s.records[len(s.records)-1].Serial + 1
	}
	s.records = append(s.records, r)
	s.makeRoom(daemon)
	return true, cmp.Or(s.save(r, tail), readErr)
}

// save writes a record and the end of its log. An empty end replaces nothing, because the log may have been removed since the last call.
// It does not wait for the disk, which the next container needs.
func (s *Store) save(r *record, tail []byte) error {
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}

	if err := file.ReplaceState(s.path(r.id, suffixRecord), data, false); err != nil || len(tail) == 0 {
		return err
	}
	return file.ReplaceState(s.path(r.id, suffixTail), tail, false)
}

// List returns the exits of a daemon, oldest first.
func (s *Store) List(daemon types.NamespacedName) (list []exits.Exit) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.recordsOf(daemon) {
		list = append(list, r.Exit)
	}
	return list
}

func (s *Store) recordsOf(daemon types.NamespacedName) (list []*record) {
	for _, r := range s.records {
		if r.Daemon == daemon {
			list = append(list, r)
		}
	}
	return list
}
