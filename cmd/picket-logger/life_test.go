package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestSignals(t *testing.T) {
	path := filepath.Join(t.TempDir(), "0.log")
	p := start(t, "path", path)
	p.signal(syscall.SIGSTOP) // or its patience may end before this test has said what comes after
	p.signal(syscall.SIGINT)
	p.signal(syscall.SIGHUP)
	p.signal(syscall.SIGTERM)
	feed(t, p.stdout, []byte("after\n"), 1)
	p.closePipes()
	p.signal(syscall.SIGCONT)
	p.finish() // end of file
	if got := text(readRecords(t, path), "stdout"); got != "after\n" {
		t.Errorf("logged %q", got)
	}
}

func TestGivesUpWhenPipesStayOpen(t *testing.T) {
	path := filepath.Join(t.TempDir(), "0.log")
	p := start(t, "path", path)
	feed(t, p.stdout, []byte("whole\nhalf"), 1)
	p.signal(syscall.SIGTERM)
	if code := p.wait(); code != 0 {
		t.Errorf("exit code %d", code)
	}
	if got := text(readRecords(t, path), "stdout"); got != "whole\nhalf" {
		t.Errorf("logged %q", got)
	}
}

// A logger that had no time to read before it gives up, as on a host whose disk holds everybody up, still logs what is there: the last
// words say why the container ended.
func TestLastWordsAreLogged(t *testing.T) {
	r, w := pipe(t)
	defer w.Close()
	if err := r.SetReadDeadline(time.Now().Add(-time.Second)); err != nil {
		t.Fatal(err)
	}
	want := string(numbered("line", 0, 4000)) // nearly what a pipe holds
	feed(t, w, []byte(want), 1)
	log := newLogFile(filepath.Join(t.TempDir(), "0.log"), 10<<20, 5)
	copyLines(&teeStream{File: r, server: newAttachServer("", 0)}, log, streamStdout)
	log.close()
	if got := text(readRecords(t, log.path), "stdout"); got != want {
		t.Errorf("%d bytes of %d are logged", len(got), len(want))
	}
}

func TestCompressorsDoNotHoldThePipes(t *testing.T) {
	p := start(t, "path", filepath.Join(t.TempDir(), "0.log"))
	for fd := fdStdout; fd <= fdStderr; fd++ {
		info, err := os.ReadFile(fmt.Sprintf("/proc/%d/fdinfo/%d", p.cmd.Process.Pid, fd))
		if err != nil {
			t.Fatal(err)
		}
		_, flags, _ := strings.Cut(string(info), "flags:")
		if n, err := strconv.ParseInt(strings.Fields(flags)[0], 8, 64); err != nil || n&syscall.O_CLOEXEC == 0 {
			t.Errorf("descriptor %d: flags %o %v", fd, n, err)
		}
	}
}

func TestArgumentsAreChecked(t *testing.T) {
	for _, c := range []struct{ args, want string }{
		{"", "path is missing"},
		{"path", `"path" has no value`},
		{"path /x max-size 0", "it must be positive"},
		{"path /x max-files -1", "it must be positive"},
		{"path /x max-size 10Mi", "invalid syntax"},
	} {
		if _, err := parseArgs(strings.Fields(c.args)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: %v, want %s", c.args, err, c.want)
		}
	}
	o, err := parseArgs(strings.Fields("max-files 3 path /x max-size 100"))
	if want := (options{path: "/x", maxSize: 100, maxFiles: 3}); err != nil || o != want {
		t.Errorf("%+v %v", o, err)
	}
}

// The agent may be of another release than this logger. Its words are those of runtime.TestWordsToTheLogger.
func TestAgentsOfOtherReleases(t *testing.T) {
	const first = "attach /run/picket/attach/3ef2.out max-files 5 max-size 10485760 path /x/0.log stdin false tty true"
	want := options{path: "/x/0.log", maxSize: 10 << 20, maxFiles: 5, attach: "/run/picket/attach/3ef2.out", tty: true}
	for _, words := range []string{first, "compress zstd " + first, first + " colour red"} {
		if o, err := parseArgs(strings.Fields(words)); err != nil || o != want {
			t.Errorf("%s: %+v %v", words, o, err)
		}
	}
	bin, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(bin, "--format").Output(); err != nil || string(out) != "2\n" {
		t.Errorf("its format is %q, %v", out, err)
	}
}

func TestNoDescriptors(t *testing.T) {
	bin, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(bin, "path", filepath.Join(t.TempDir(), "0.log"))
	out, _ := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != 1 || !strings.Contains(string(out), "descriptor 3 is not a pipe") {
		t.Errorf("exit code %d: %s", cmd.ProcessState.ExitCode(), out)
	}
}
