package agentlog

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/testkit/simtest"
)

func read(t *testing.T, l *Log, opts corev1.PodLogOptions) string {
	t.Helper()
	var out strings.Builder
	if err := l.Copy(t.Context(), &opts, &out); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestOptions(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		dir := t.TempDir()
		var l *Log
		for i, run := range []string{"a b", "c d", "e"} {
			l = Open(dir)
			defer l.Close()
			if err := l.Copy(t.Context(), &corev1.PodLogOptions{Previous: true}, io.Discard); (err != nil) != (i == 0) {
				t.Errorf("the run before run %d: %v", i, err)
			}
			for line := range strings.FieldsSeq(run) {
				time.Sleep(time.Minute)
				fmt.Fprintln(l, line)
			}
		}
		for want, opts := range map[string]corev1.PodLogOptions{
			"a\nb\nc\nd\ne\n":                    {},
			"":                                   {TailLines: new(int64(0))},
			"b\nc\nd\ne\n":                       {TailLines: new(int64(4))},
			"d\ne\n":                             {SinceSeconds: new(int64(90))},
			"c\nd\n":                             {Previous: true, Follow: true},
			"d\n":                                {Previous: true, TailLines: new(int64(1))},
			"a\nb":                               {LimitBytes: new(int64(3)), Follow: true},
			"2000-01-01T00:05:00.000000000Z e\n": {TailLines: new(int64(1)), Timestamps: true},
		} {
			if got := read(t, l, opts); got != want {
				t.Errorf("%+v: got %q, want %q", opts, got, want)
			}
		}
	})
}

func TestSizeIsBounded(t *testing.T) { simtest.Run(t, testSizeIsBounded) } // in virtual time, the disk is never slow

func testSizeIsBounded(t *testing.T) {
	dir := t.TempDir()
	l := Open(dir)
	defer l.Close()
	const lines = 1000
	for i := range lines {
		fmt.Fprintln(l, i, strings.Repeat("x", 2*maxLine))
	}
	text := read(t, l, corev1.PodLogOptions{})
	if len(text) < maxFile-maxLine || len(text) > 2*(maxFile+maxRecent) || l.size > maxRecent {
		t.Errorf("the log has %d bytes, %d of them in memory", len(text), l.size)
	}
	last := read(t, l, corev1.PodLogOptions{TailLines: new(int64(1))})
	if !strings.HasPrefix(last, fmt.Sprint(lines-1)) || !strings.HasSuffix(last, "x [truncated]\n") {
		t.Errorf("the last line is %.20s... with %d bytes", last, len(last))
	}
}

func TestFollow(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		l := Open(t.TempDir())
		defer l.Close()
		fmt.Fprintln(l, "before")
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		r, w := io.Pipe()
		defer r.Close()
		go l.Copy(ctx, &corev1.PodLogOptions{Follow: true}, w)
		lines := bufio.NewScanner(r)
		expect := func(want string) {
			t.Helper()
			if !lines.Scan() || !strings.Contains(lines.Text(), want) {
				t.Fatalf("got %.80q, want %q", lines.Text(), want)
			}
		}
		expect("before")
		fmt.Fprintln(l, "after")
		expect("after")

		fmt.Fprintln(l, "unread")
		synctest.Wait()
		for range 2 * maxRecent / maxLine {
			fmt.Fprintln(l, strings.Repeat("x", maxLine))
		}
		expect("unread")
		expect("lines are missing: they were written faster")
	})
}

func TestUnwritableDisk(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		obstacle := filepath.Join(t.TempDir(), "data")
		if err := os.WriteFile(obstacle, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		dir := filepath.Join(obstacle, "log")
		l := Open(dir)
		defer l.Close()
		for range 2 * maxRecent / maxLine {
			fmt.Fprintln(l, strings.Repeat("x", maxLine))
		}
		fmt.Fprintln(l, "newest")
		if got := read(t, l, corev1.PodLogOptions{}); !strings.HasSuffix(got, "\nnewest\n") || l.Err() == nil {
			t.Errorf("error %v, log %.80q", l.Err(), got)
		}
		os.Remove(obstacle)
		time.Sleep(2 * retryInterval)
		saved, err := os.ReadFile(files(dir).current())
		if err != nil || l.Err() != nil || !strings.Contains(string(saved), "lines are missing") || !strings.HasSuffix(string(saved), " newest\n") {
			t.Errorf("after the repair: %v, %v, %.120q", err, l.Err(), saved)
		}
	})
}

func TestHangingDisk(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		l := Open(t.TempDir())
		defer l.Close()
		l.disk <- struct{}{}
		defer func() { <-l.disk }()
		began := time.Now()
		for i := range 100 {
			fmt.Fprintln(l, i)
		}
		if waited := time.Since(began); waited > saveWait {
			t.Errorf("the agent has waited for %s", waited)
		}
		if got := read(t, l, corev1.PodLogOptions{}); !strings.HasPrefix(got, "[earlier lines cannot be read") || !strings.HasSuffix(got, "\n99\n") {
			t.Errorf("got %q", got)
		}
	})
}

func TestDamagedFile(t *testing.T) {
	dir := t.TempDir()
	damaged := string(newRecord(time.Now(), []byte("intact"))) + strings.Repeat("\x00", 5*maxLine)
	if err := os.WriteFile(files(dir).current(), []byte(damaged), 0o600); err != nil {
		t.Fatal(err)
	}
	l := Open(dir)
	defer l.Close()
	fmt.Fprintln(l, "new")
	if all, previous := read(t, l, corev1.PodLogOptions{}), read(t, l, corev1.PodLogOptions{Previous: true}); all != "intact\nnew\n" || previous != "intact\n" {
		t.Errorf("got %q, and %q of the previous run", all, previous)
	}
}

func TestCrash(t *testing.T) {
	const variable = "AGENTLOG_TEST_DIR"
	if dir := os.Getenv(variable); dir != "" {
		l := Open(dir)
		if err := l.CaptureCrash(); err != nil {
			t.Fatal(err)
		}
		fmt.Fprintln(l, "last words")
		l.Close() // on a busy machine, Write may return before the line is saved
		panic("out of order")
	}
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestCrash$")
	cmd.Env = append(os.Environ(), variable+"="+dir)
	out, _ := cmd.CombinedOutput()
	l := Open(dir)
	defer l.Close()
	if got := read(t, l, corev1.PodLogOptions{Previous: true}); !strings.HasPrefix(got, "last words\npanic: out of order") || !strings.Contains(got, "log_test.go") {
		t.Errorf("got %s\nthe process printed %s", got, out)
	}
}
