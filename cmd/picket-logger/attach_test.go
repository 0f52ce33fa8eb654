package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// attach listens to a logger; from when it returns on nothing is missed.
func attach(t testing.TB, p *process, path string) net.Conn {
	t.Helper()
	before := len(descriptors(t, p))
	conn, err := net.Dial("unixpacket", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	eventually(t, "it is let in", func() bool { return len(descriptors(t, p)) > before })
	return conn
}

func descriptors(t testing.TB, p *process) []os.DirEntry {
	t.Helper()
	list, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	return list
}

// hear reads one message: "1text" is text on stderr.
func hear(t testing.TB, conn net.Conn) string {
	t.Helper()
	message := make([]byte, readSize+1)
	n, err := conn.Read(message)
	if err != nil {
		t.Fatal(err)
	}
	return string('0'+message[0]) + string(message[1:n])
}

// hearNow reads a message that has come already, and returns its size; 0 is none.
func hearNow(t testing.TB, conn net.Conn) (size int) {
	t.Helper()
	raw, err := conn.(*net.UnixConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	message := make([]byte, readSize+1)
	if err := raw.Read(func(fd uintptr) bool {
		size, err = syscall.Read(int(fd), message)
		return true
	}); err != nil {
		t.Fatal(err)
	}
	if err != nil && !errors.Is(err, syscall.EAGAIN) {
		t.Fatal(err)
	}
	return max(size, 0)
}

// Everybody who is attached has what comes, as it comes: a prompt without an end, too.
func TestAttach(t *testing.T) {
	dir := t.TempDir()
	path, socket := filepath.Join(dir, "0.log"), filepath.Join(dir, "io", "a")
	p := start(t, "path", path, "attach", socket)
	feed(t, p.stdout, []byte("before\n"), 1)
	eventually(t, "it is logged", func() bool {
		data, _ := os.ReadFile(path)
		return bytes.Contains(data, []byte("before"))
	})
	one, two := attach(t, p, socket), attach(t, p, socket)
	for _, c := range []struct {
		w          io.Writer
		text, want string
	}{{p.stdout, "$ ", "0$ "}, {p.stderr, "oops\r\n", "1oops\r\n"}, {p.stdout, "\x1b[0m\x00\xff", "0\x1b[0m\x00\xff"}} {
		feed(t, c.w, []byte(c.text), 1)
		for _, conn := range []net.Conn{one, two} {
			if got := hear(t, conn); got != c.want {
				t.Errorf("%q was heard, want %q", got, c.want)
			}
		}
	}
	one.Close()
	feed(t, p.stdout, []byte("last"), 1)
	p.finish()
	if got := hear(t, two); got != "0last" {
		t.Errorf("last was %q", got)
	}
	if n, err := two.Read(make([]byte, 1)); n != 0 || !errors.Is(err, io.EOF) {
		t.Errorf("after the end: %d, %v", n, err)
	}
}

// The logger of a creation that was undone ends after the container was made again: who attaches then finds the new one's.
func TestTheNextLoggerKeepsItsSocket(t *testing.T) {
	dir := t.TempDir()
	path, socket := filepath.Join(dir, "0.log"), filepath.Join(dir, "a")
	undone, next := start(t, "path", path, "attach", socket), start(t, "path", path, "attach", socket)
	undone.finish()
	conn := attach(t, next, socket)
	feed(t, next.stdout, []byte("here"), 1)
	if got := hear(t, conn); got != "0here" {
		t.Errorf("%q was heard", got)
	}
}

// Who has knocked hears what is said from then on, however late the logger comes to the door: a shell's answer to the first thing typed.
func TestNothingIsMissedAtTheDoor(t *testing.T) {
	dir := t.TempDir()
	p := start(t, "path", filepath.Join(dir, "0.log"), "attach", filepath.Join(dir, "a"))
	for range 20 {
		p.signal(syscall.SIGSTOP)
		conn, err := net.Dial("unixpacket", filepath.Join(dir, "a"))
		if err != nil {
			t.Fatal(err)
		}
		feed(t, p.stdout, []byte("$ "), 1)
		p.signal(syscall.SIGCONT)
		_ = conn.SetReadDeadline(time.Now().Add(20 * time.Second))
		if got := hear(t, conn); got != "0$ " {
			t.Fatalf("%q was heard", got)
		}
		conn.Close()
	}
}

func TestListenersLeaveNothing(t *testing.T) {
	dir := t.TempDir()
	socket := filepath.Join(dir, "a")
	p := start(t, "path", filepath.Join(dir, "0.log"), "attach", socket)
	before := len(descriptors(t, p))
	for range 1000 {
		eventually(t, "a listener comes", func() bool {
			conn, err := net.Dial("unixpacket", socket)
			if err == nil {
				conn.Close()
			}
			return err == nil
		})
	}
	eventually(t, "all have left", func() bool { return len(descriptors(t, p)) == before })
	eventually(t, "another one hears", func() bool { // the last of the thousand may still be on their way in and out
		conn, err := net.Dial("unixpacket", socket)
		if err != nil {
			return false
		}
		defer conn.Close()
		_ = conn.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
		feed(t, p.stdout, []byte("x"), 1)
		n, _ := conn.Read(make([]byte, 2))
		return n == 2
	})
}

// A daemon does not wait for who listens: what finds no room is left out, and that is said. Its log has all.
func TestSlowListener(t *testing.T) {
	dir := t.TempDir()
	path, socket := filepath.Join(dir, "0.log"), filepath.Join(dir, "a")
	p := start(t, "path", path, "attach", socket)
	conn := attach(t, p, socket)
	const n = 100_000
	feed(t, p.stdout, numbered("line", 0, n), 1)
	eventually(t, "all is logged", func() bool {
		data, _ := os.ReadFile(path)
		return bytes.Contains(data, fmt.Appendf(nil, "line %d\n", n-1))
	})
	heard, left := 0, 0
	for {
		size := hearNow(t, conn)
		if size == 0 {
			break
		}
		heard += size - 1
	}
	feed(t, p.stdout, []byte("next"), 1)
	notice := hear(t, conn)
	if _, err := fmt.Sscanf(notice, "1picket-logger: %d bytes were dropped", &left); err != nil {
		t.Errorf("%q: %v", notice, err)
	}
	if got := hear(t, conn); got != "0next" {
		t.Errorf("then %q is heard", got)
	}
	if all := len(numbered("line", 0, n)); heard == 0 || heard+left != all {
		t.Errorf("%d bytes were heard and %d left out, of %d", heard, left, all)
	}
	p.finish()
}

// A terminal has come to its end with its stdout: what is attached is told at once, though the shim keeps the other pipe.
func TestTerminalEnds(t *testing.T) {
	dir := t.TempDir()
	p := start(t, "path", filepath.Join(dir, "0.log"), "attach", filepath.Join(dir, "a"), "tty", "true")
	conn := attach(t, p, filepath.Join(dir, "a"))
	p.stdout.Close()
	if n, err := conn.Read(make([]byte, 1)); n > 0 || !errors.Is(err, io.EOF) {
		t.Errorf("%d bytes are heard, and then %v", n, err)
	}
	p.stderr.Close()
	if code := p.wait(); code != 0 {
		t.Errorf("it ends with %d", code)
	}
}

// A terminal waits for who works at it, and lets go of who takes nothing.
func TestTerminalWaits(t *testing.T) {
	socket, want := filepath.Join(t.TempDir(), "a"), strings.Repeat("0123456789abcdef", 1<<16)
	a := newAttachServer(socket, time.Minute)
	defer a.close()
	conn, err := net.Dial("unixpacket", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	listeners := func() int {
		a.mu.Lock()
		defer a.mu.Unlock()
		return len(a.clients)
	}
	eventually(t, "it is let in", func() bool { return listeners() == 1 })
	say := func() {
		for text := want; text != ""; text = text[4096:] {
			a.broadcast(streamStdout, []byte(text[:4096]))
		}
	}
	go say()
	var got strings.Builder
	for got.Len() < len(want) {
		got.WriteString(hear(t, conn)[1:])
	}
	if got.String() != want {
		t.Error("something else was heard")
	}
	a.mu.Lock()
	a.writeTimeout = time.Second / 2
	a.mu.Unlock()
	say()
	eventually(t, "it is let go", func() bool { return listeners() == 0 })
}
