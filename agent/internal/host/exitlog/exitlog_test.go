package exitlog

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/protocol/exits"
	"github.com/picketd/picket/runtime"
)

var (
	web    = types.NamespacedName{Namespace: "default", Name: "web"}
	friday = time.Date(2027, 1, 8, 17, 0, 0, 0, time.UTC)
)

// testStore adds one exit per second.
type testStore struct {
	*Store
	t       *testing.T
	logPath string
	added   int
}

func newTestStore(t *testing.T) *testStore {
	return &testStore{Store: Open(t.TempDir(), slog.New(slog.DiscardHandler)), t: t, logPath: filepath.Join(t.TempDir(), "0.log")}
}

func (s *testStore) reopen() { s.Store = Open(s.dir, s.log) }

func (s *testStore) writeLog(lines ...string) {
	var text strings.Builder
	for _, line := range lines {
		fmt.Fprintf(&text, "%s stderr F %s\n", friday.Format(time.RFC3339Nano), line)
	}
	if err := os.WriteFile(s.logPath, []byte(text.String()), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

func (s *testStore) exit(daemon types.NamespacedName, code int32) {
	e := exits.Exit{Outcome: exits.Outcome{Cause: exits.Exited, Code: code}, Container: "main", Time: friday.Add(time.Duration(s.added) * time.Second)}
	s.added++
	if _, err := s.Add(daemon, fmt.Sprint(s.added), e, s.logPath); err != nil {
		s.t.Fatal(err)
	}
}

func (s *testStore) logs(tail int64) string {
	var out strings.Builder
	if err := s.CopyLogs(s.t.Context(), web, "", runtime.LogOptions{TailLines: tail}, &out); err != nil {
		s.t.Fatal(err)
	}
	return out.String()
}

// size returns the bytes that the record uses on a disk with blocks of 4 KiB.
func (s *testStore) size() (bytes int64) {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		s.t.Fatal(err)
	}
	for _, e := range entries {
		info, err := e.Info()
		if err != nil {
			s.t.Fatal(err)
		}
		bytes += (info.Size() + 4095) / 4096 * 4096
	}
	return bytes
}

func TestTheLinesBeforeEachExitOutlastTheLogAndTheAgent(t *testing.T) {
	s := newTestStore(t)
	s.writeLog("started", "", "first trouble")
	s.exit(web, 137)
	s.writeLog("started", "second trouble")
	s.exit(web, 1)
	s.writeLog("the next pod")
	if err := os.Remove(s.logPath); err != nil {
		t.Fatal(err)
	}
	s.reopen()

	want := `==> 2027-01-08T17:00:00Z: container main exited with code 137 (SIGKILL) <==

first trouble
==> 2027-01-08T17:00:01Z: container main exited with code 1 <==
started
second trouble
`
	if got := s.logs(2); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestARecordGetsTheLastLineAndKeepsItWithoutTheLog(t *testing.T) {
	s := newTestStore(t)
	record := func() {
		if _, err := s.Add(web, "web-0", exits.Exit{Container: "main", Time: friday}, s.logPath); err != nil {
			t.Fatal(err)
		}
	}

	s.writeLog("started")
	record()
	s.writeLog("started", "the last line")
	record()
	if err := os.Remove(s.logPath); err != nil {
		t.Fatal(err)
	}
	record()

	if got := s.logs(2); !strings.HasSuffix(got, "<==\nstarted\nthe last line\n") || len(s.List(web)) != 1 {
		t.Errorf("%d exits, with the log\n%s", len(s.List(web)), got)
	}
}

func TestACrashLoopDisplacesNeitherItsBeginningNorAnEarlierCrash(t *testing.T) {
	const crashes = 10_000
	s := newTestStore(t)
	s.writeLog("the cause")
	s.exit(web, 139)
	for range crashes {
		s.exit(web, 1)
	}
	s.reopen()

	list := s.List(web)
	if len(list) != maxPerDaemon || s.size() > maxPerDaemon*8192 {
		t.Fatalf("the record has %d exits in %d bytes", len(list), s.size())
	}
	first, loop, last := list[0], list[1], list[len(list)-1]
	if first.Code != 139 || !loop.Time.Equal(friday.Add(time.Second)) || !last.Time.Equal(friday.Add(crashes*time.Second)) {
		t.Errorf("the record begins with %v and %v, and ends with %v", first, loop, last)
	}
	if counted := len(list) - 1 + loop.Repeats; counted != crashes {
		t.Errorf("the record counts %d crashes, want %d", counted, crashes)
	}
}

func TestTheRecordOfAHostHasTheSizeThatTheManualStates(t *testing.T) {
	s := newTestStore(t)
	s.exit(web, 1)
	s.writeLog(strings.Split(strings.Repeat(strings.Repeat("x", 3000)+" ", 20), " ")...)
	for i := range maxPerHost + 100 {
		s.exit(types.NamespacedName{Namespace: "default", Name: fmt.Sprint("noisy-", i%10)}, int32(i%100))
	}

	if size := s.size(); size > 18<<20 || size < 16<<20 {
		t.Errorf("the record uses %d bytes", size)
	}
	if len(s.List(web)) != 1 {
		t.Error("other daemons have displaced the only exit of web")
	}
}

func TestExitsExpireAfterTwoWeeks(t *testing.T) {
	s := newTestStore(t)
	s.exit(web, 1)

	s.Expire(friday.Add(Retention))
	if len(s.List(web)) != 1 {
		t.Fatal("the exit has expired early")
	}
	s.Expire(friday.Add(Retention + time.Second))
	if len(s.List(web)) != 0 || s.size() != 0 {
		t.Error("the exit or its files are still there")
	}
}

func TestAFileThatAPowerFailureHasEmptiedLosesOnlyItsExit(t *testing.T) {
	s := newTestStore(t)
	s.exit(web, 1)
	s.exit(web, 2)
	if err := os.Truncate(s.path(s.records[1].id, suffixRecord), 0); err != nil {
		t.Fatal(err)
	}

	s.reopen()
	if list := s.List(web); len(list) != 1 || list[0].Code != 1 {
		t.Errorf("the record has %v", list)
	}
}
