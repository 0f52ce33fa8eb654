package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/simtest"
)

var noticePattern = regexp.MustCompile(`^picket-logger: (\d+) lines were dropped: (.+)$`)

// droppedIn adds up what the notices say and returns the other records.
func droppedIn(t *testing.T, records []record) (dropped int, why string, others []record) {
	t.Helper()
	for _, r := range records {
		if m := noticePattern.FindStringSubmatch(r.text); m != nil {
			n, _ := strconv.Atoi(m[1])
			dropped, why = dropped+n, m[2]
		} else {
			others = append(others, r)
		}
	}
	return dropped, why, others
}

// brokenLog is a log whose directory cannot be made, for a file is in its place until repair.
func brokenLog(t *testing.T, maxSize int64) (log *logFile, repair func()) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "dir")
	if err := os.WriteFile(dir, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	return newLogFile(filepath.Join(dir, "0.log"), maxSize, 5), func() {
		if err := os.Remove(dir); err != nil {
			t.Fatal(err)
		}
	}
}

func TestEveryLineIsWrittenOrCounted(t *testing.T) {
	log, repair := brokenLog(t, 10<<20)
	long := strings.Repeat("x", 3*maxLine) + "\n"
	copyLines(strings.NewReader("a\nb\n"+long+"c\nhalf"), log, streamStdout)
	repair()
	copyLines(strings.NewReader("d\n"), log, streamStdout)
	log.close()
	dropped, why, others := droppedIn(t, readRecords(t, log.path))
	if dropped != 5 || why != "not a directory" {
		t.Errorf("%d lines dropped: %s", dropped, why)
	}
	if got := text(others, "stdout"); got != "d\n" {
		t.Errorf("logged %.100q", got)
	}
}

func TestDroppedLinesAreToldOfInSilence(t *testing.T) {
	log, repair := brokenLog(t, 10<<20)
	simtest.Run(t, func(t *testing.T) {
		copyLines(strings.NewReader("a\n"), log, streamStdout)
		time.Sleep(10 * retryAfter)
		repair()
		time.Sleep(retryAfter + time.Millisecond)
		dropped, _, _ := droppedIn(t, readRecords(t, log.path))
		if dropped != 1 {
			t.Errorf("%d lines dropped", dropped)
		}
	})
}

func TestLineThatLostItsRestIsEnded(t *testing.T) {
	path := filepath.Join(t.TempDir(), "0.log")
	log := newLogFile(path, 10<<20, 5)
	log.updateTime()
	log.addRecord(streamStdout, tagPartial, []byte("begin"))
	log.flush()
	log.addRecord(streamStdout, tagPartial, []byte("middle"))
	log.dropQueued(syscall.EIO)
	log.buffer, log.lines = log.buffer[:0], 0
	log.addRecord(streamStdout, tagFull, []byte("next"))
	log.flush()
	log.close()
	dropped, _, others := droppedIn(t, readRecords(t, path))
	if got := text(others, "stdout"); got != "begin\nnext\n" || dropped != 1 {
		t.Errorf("stdout is %q, %d lines are dropped", got, dropped)
	}
}

func TestRemovedDirectoryIsMadeAgain(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pod", "app", "0.log")
	p := start(t, "path", path)
	feed(t, p.stdout, []byte("one\n"), 1)
	eventually(t, "one is written", func() bool {
		info, err := os.Stat(path)
		return err == nil && info.Size() > 0
	})
	if err := os.RemoveAll(filepath.Dir(filepath.Dir(path))); err != nil {
		t.Fatal(err)
	}
	feed(t, p.stdout, []byte("two\n"), 1)
	p.finish()
	if got := text(readRecords(t, path), "stdout"); got != "two\n" {
		t.Errorf("logged %q", got)
	}
}

func TestFileThatCannotBeRenamedGrows(t *testing.T) {
	path := filepath.Join(t.TempDir(), "0.log")
	log := newLogFile(path, 1000, 5)
	// A directory in the way: of this second and, should it end, of the next ones.
	for i := range 60 {
		at := time.Now().Add(time.Duration(i) * time.Second).UTC().Format(rotatedLayout)
		if err := os.MkdirAll(filepath.Join(path+"."+at, "full"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	want := string(numbered("line", 0, 200))
	copyLines(strings.NewReader(want), log, streamStdout)
	log.close()
	if got := text(readAllFiles(t, path), "stdout"); got != want {
		t.Errorf("logged %d bytes, want %d", len(got), len(want))
	}
}

func TestTornLineIsMended(t *testing.T) {
	const whole = "2026-01-02T15:04:05.000000000Z stdout F whole\n"
	for torn, want := range map[string]string{
		"2026-01-02T15:04:05.000000000Z stdout F who": "who\n",
		"2026-01-02T15:04:05.000000000Z stdout F w":   "w\n",
		"2026-01-02T15:04:05.000000000Z stdout F ":    "\n",
		"2026-01-02T15:04:05.000000000Z stdout F":     "",
		"2":           "",
		"":            "",
		whole:         "whole\n",
		whole + "202": "whole\n",
		whole + "2026-01-02T15:04:05.000000000Z stdout F":  "whole\n",
		whole + "2026-01-02T15:04:05.000000000Z stdout F ": "whole\n\n",
	} {
		path := filepath.Join(t.TempDir(), "0.log")
		if err := os.WriteFile(path, []byte(torn), 0o600); err != nil {
			t.Fatal(err)
		}
		log := newLogFile(path, 10<<20, 5)
		if got := text(readRecords(t, path), "stdout"); got != want { // whatever the container says, or if it never does
			t.Errorf("after %q: log is %q", torn, got)
		}
		copyLines(strings.NewReader("new\n"), log, streamStdout)
		log.close()
		if got := text(readRecords(t, path), "stdout"); got != want+"new\n" {
			t.Errorf("after %q: log is %q", torn, got)
		}
	}
}

func TestKilledWhileWriting(t *testing.T) {
	path := filepath.Join(t.TempDir(), "0.log")
	for i := range 10 {
		p := start(t, "path", path, "max-size", "200000", "max-files", "1000")
		go func() {
			for n := 0; ; n += 100 {
				if _, err := p.stdout.Write(numbered(fmt.Sprintf("run %d line", i), n, n+100)); err != nil {
					return // killed
				}
			}
		}()
		eventually(t, "it writes", func() bool {
			data, _ := os.ReadFile(path)
			return bytes.Contains(data, fmt.Appendf(nil, " run %d line ", i))
		})
		p.signal(syscall.SIGKILL)
		<-p.ended
		p.closePipes()
	}
	start(t, "path", path, "max-size", "200000", "max-files", "1000").finish()
	run, line := 0, 0
	for _, r := range readAllFiles(t, path) {
		switch expected := fmt.Sprintf("run %d line %d", run, line); {
		case r.text == expected:
			line++
		case r.text == fmt.Sprintf("run %d line 0", run+1):
			run, line = run+1, 1
		case !strings.HasPrefix(expected, r.text): // the last one of a run may be torn
			t.Fatalf("%q where %q should be", r.text, expected)
		}
	}
	if run != 9 {
		t.Errorf("%d runs have logged", run+1)
	}
}

// readAllFiles is readAll for logs that may lack their current file or have directories beside them.
func readAllFiles(t *testing.T, path string) []record {
	t.Helper()
	var all []record
	files := append((&logFile{path: path}).rotatedFiles(), rotatedFile{path: path})
	for i, f := range files {
		if i+1 < len(files) && files[i+1].timestamp == f.timestamp {
			continue // killed between giving the compressed form its name and removing this one
		}
		if info, err := os.Stat(f.path); err == nil && info.Mode().IsRegular() {
			all = append(all, readRecords(t, f.path)...)
		}
	}
	return all
}

// Log shippers may write where logs are. What one puts in a log's place leads nowhere, and holds up no container.
func TestLogThatIsNoFile(t *testing.T) {
	for name, put := range map[string]func(host, path string) error{
		"link":              os.Symlink,
		"pipe":              func(_, path string) error { return syscall.Mkfifo(path, 0o600) },
		"directory is link": func(host, path string) error { return os.Symlink(filepath.Dir(host), filepath.Dir(path)) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			path, host := filepath.Join(dir, "pod", "web", "0.log"), filepath.Join(dir, "host", "0.log")
			if err := os.Mkdir(filepath.Dir(host), 0o755); err != nil {
				t.Fatal(err)
			}
			p := start(t, "path", path)
			feed(t, p.stdout, numbered("line", 0, 1), 1)
			eventually(t, "a log", func() bool { info, err := os.Stat(path); return err == nil && info.Size() > 0 })
			gone := path
			if strings.HasPrefix(name, "directory") {
				gone = filepath.Dir(path)
			}
			if err := os.RemoveAll(gone); err != nil {
				t.Fatal(err)
			}
			if err := put(host, path); err != nil {
				t.Fatal(err)
			}
			feed(t, p.stdout, numbered("line", 1, 20_000), 1)
			if err := os.Remove(gone); err != nil {
				t.Fatal(err)
			}
			eventually(t, "every line is counted", func() bool {
				data, err := os.ReadFile(path)
				return err == nil && bytes.Contains(data, []byte("lines were dropped"))
			})
			p.finish()
			if _, err := os.Stat(host); err == nil {
				t.Error("what the container said is in a file of the host's")
			}
		})
	}
}

// A log that is moved away, as by logrotate, is begun anew.
func TestLogThatWasMovedAway(t *testing.T) {
	path := filepath.Join(t.TempDir(), "0.log")
	p := start(t, "path", path, "max-size", "2000", "max-files", "3")
	feed(t, p.stdout, numbered("line", 0, 10), 1)
	eventually(t, "a log", func() bool { info, err := os.Stat(path); return err == nil && info.Size() > 0 })
	if err := os.Rename(path, path+".bak"); err != nil {
		t.Fatal(err)
	}
	feed(t, p.stdout, numbered("line", 10, 20_000), 1)
	p.finish()
	if moved, err := os.Stat(path + ".bak"); err != nil || moved.Size() > 4000 {
		t.Errorf("%v: the file that was moved away has %d bytes", err, moved.Size())
	}
	if records := readRecords(t, path); len(records) == 0 || records[len(records)-1].text != "line 19999" {
		t.Errorf("the log has %d records", len(records))
	}
}
