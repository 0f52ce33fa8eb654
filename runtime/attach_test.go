//go:build realhost

package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/runtime"
)

// attached is somebody at a container's terminal.
type attached struct {
	h        *host
	screen   *notify
	keyboard io.WriteCloser
	resize   chan runtime.TerminalSize
	leave    context.CancelFunc
	ended    chan error
}

func (h *host) attach(id string) *attached {
	h.t.Helper()
	ctx, cancel := context.WithCancel(h.t.Context())
	stdin, keyboard := io.Pipe()
	a := &attached{
		h: h, screen: &notify{done: make(chan struct{})}, keyboard: keyboard, resize: make(chan runtime.TerminalSize, 1), leave: cancel, ended: make(chan error, 1),
	}
	h.t.Cleanup(func() {
		cancel()
		keyboard.Close()
	})
	go func() {
		a.ended <- h.Attach(ctx, id, runtime.AttachConfig{Stdin: stdin, Stdout: a.screen, Resize: a.resize})
	}()
	return a
}

// sees waits for a text on the screen.
func (a *attached) sees(text string) {
	a.h.t.Helper()
	a.h.eventually("it sees "+text, func() error {
		if got := a.screen.String(); !strings.Contains(got, text) {
			return fmt.Errorf("the screen shows %q", got)
		}
		return nil
	})
}

func (a *attached) types(text string) {
	a.h.t.Helper()
	if _, err := io.WriteString(a.keyboard, text); err != nil {
		a.h.t.Fatal(err)
	}
}

// Several people work at a container's terminal, one after the other and at once; an agent that comes and goes makes no difference to it.
func TestAttachToTerminal(t *testing.T) {
	h := newHost(t)
	c := h.shell(h.newPod(), "web", "exec sh")
	c.TTY, c.Stdin = true, true
	h.start(c)
	first := h.attach(c.ID)
	first.types("A=1; echo $((A+1))two\n")
	first.sees("2two\r\n")
	first.resize <- runtime.TerminalSize{Width: 123, Height: 45}
	first.types("until stty size | grep '45 123'; do sleep 0.01; done\n")
	first.sees("45 123\r\n")
	first.leave()
	want(t, <-first.ended, context.Canceled)
	h.reopen()
	second, third := h.attach(c.ID), h.attach(c.ID)
	h.eventually("both are there", func() error {
		second.types("echo $((A+2))three\n")
		if !strings.Contains(second.screen.String(), "3three") || !strings.Contains(third.screen.String(), "3three") {
			return errors.New("one does not see what the other types")
		}
		return nil
	})
	if strings.Contains(second.screen.String(), "2two") {
		t.Error("what was before is shown again")
	}
	third.types("exit 7\n")
	for _, a := range []*attached{second, third} {
		if err := <-a.ended; err != nil {
			t.Error(err)
		}
	}
	if s := h.exited(c.ID); s.ExitCode != 7 {
		t.Errorf("exit code %d", s.ExitCode)
	}
	want(t, h.Attach(t.Context(), c.ID, runtime.AttachConfig{Stdout: io.Discard}), runtime.ErrNotFound)
	h.remove(c.ID)
	if left := entries(h.config.RunDir, "attach"); len(left) > 0 {
		t.Errorf("it leaves %v", left)
	}
}

// Of a daemon there is what it says, raw and at once, on both streams, also for who types: it takes no input.
func TestAttachToDaemon(t *testing.T) {
	h := newHost(t)
	c := h.shell(h.newPod(), "web", "until [ -e /tmp/go ]; do sleep 0.01; done; printf out; printf err >&2; exec sleep 1000")
	h.start(c)
	ctx, cancel := context.WithCancel(t.Context())
	out, errs := &notify{done: make(chan struct{})}, &notify{done: make(chan struct{})}
	ended := make(chan error, 1)
	go func() {
		ended <- h.Attach(ctx, c.ID, runtime.AttachConfig{Stdin: strings.NewReader("x"), Stdout: out, Stderr: errs})
	}()
	h.eventually("it listens", func() error {
		if n := listeners(t, h); n != 1 {
			return fmt.Errorf("%d are connected", n)
		}
		return nil
	})
	if code, _, _, err := h.exec(c.ID, runtime.ExecConfig{Command: []string{"touch", "/tmp/go"}}); err != nil || code != 0 {
		t.Fatal(code, err)
	}
	<-out.done
	<-errs.done
	if out.String() != "out" || errs.String() != "err" {
		t.Errorf("out %q, err %q", out.String(), errs.String())
	}
	cancel()
	want(t, <-ended, context.Canceled)
}

// listeners counts those who are connected to a logger of this host's.
func listeners(t *testing.T, h *host) (n int) {
	t.Helper()
	sockets, err := os.ReadFile("/proc/net/unix")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(sockets)) {
		fields := strings.Fields(line) // the sixth is 03 for a connected one
		if len(fields) > 7 && fields[5] == "03" && strings.HasPrefix(fields[7], filepath.Join(h.config.RunDir, "attach")) {
			n++
		}
	}
	return n
}
