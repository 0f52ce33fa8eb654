//go:build realhost

package runtime_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	task "github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/typeurl/v2"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/picketd/picket/runtime"
)

// exec runs a command in a container and returns its code and output.
func (h *host) exec(id string, e runtime.ExecConfig) (int, string, string, error) {
	var out, errs bytes.Buffer
	e.Stdout, e.Stderr = &out, &errs
	code, err := h.Exec(h.t.Context(), id, e)
	return code, out.String(), errs.String(), err
}

// sleeper is a container to run commands in.
func (h *host) sleeper() runtime.ContainerConfig {
	h.t.Helper()
	c := h.shell(h.newPod(), "web", "exec sleep 1000")
	c.Env, c.WorkingDir = []string{"WHO=me"}, "/etc"
	user := int64(1000)
	c.Security.RunAsUser = &user
	h.start(c)
	return c
}

// A call that a hung containerd does not answer is no timeout of the command: a probe must not count it as a failure.
func TestExecWhileContainerdHangs(t *testing.T) {
	h := own(t)
	c := h.sleeper()
	if err := h.containerd.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = h.containerd.Signal(syscall.SIGCONT) }()
	for answers := true; answers; { // the signal takes effect asynchronously
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		_, err := h.Version(ctx)
		answers = err == nil
		cancel()
	}
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	_, err := h.Exec(ctx, c.ID, runtime.ExecConfig{Command: []string{"true"}})
	want(t, err, runtime.ErrUnavailable)
}

func TestExec(t *testing.T) {
	h := newHost(t)
	c := h.sleeper()
	big := strings.Repeat("0123456789abcdef", 1<<16)
	for name, test := range map[string]struct {
		script, stdin string
		code          int
		out, errs     string
	}{
		"output":  {script: "echo out; echo err >&2", out: "out\n", errs: "err\n"},
		"code":    {script: "exit 42", code: 42},
		"signal":  {script: "kill -9 $$", code: 137},
		"context": {script: "id -u; pwd; echo $WHO", out: "1000\n/etc\nme\n"},
		"stdin":   {script: "cat; echo end", stdin: "line\n", out: "line\nend\n"},
		"big":     {script: "cat", stdin: big, out: big},
		"unread":  {script: "true", stdin: big},
		"nothing": {script: "cat"},
	} {
		t.Run(name, func(t *testing.T) {
			h := *h
			h.t = t
			e := runtime.ExecConfig{Command: []string{"sh", "-c", test.script}}
			if test.stdin != "" {
				e.Stdin = strings.NewReader(test.stdin)
			}
			code, out, errs, err := h.exec(c.ID, e)
			if err != nil || code != test.code || out != test.out || errs != test.errs {
				t.Errorf("code %d, out %.80q, err %q, error %v", code, out, errs, err)
			}
		})
	}
	h.noTrace()
}

func TestExecFails(t *testing.T) {
	h := newHost(t)
	c := h.sleeper()
	_, _, _, err := h.exec(c.ID, runtime.ExecConfig{Command: []string{"nonesuch"}})
	want(t, err, runtime.ErrStart)
	if err != nil && !strings.Contains(err.Error(), "executable file not found") {
		t.Errorf("error is %q", err)
	}
	_, _, _, err = h.exec("absent", runtime.ExecConfig{Command: []string{"true"}})
	want(t, err, runtime.ErrNotFound)
	if err := h.SignalContainer(t.Context(), c.ID, "KILL"); err != nil {
		t.Fatal(err)
	}
	h.exited(c.ID)
	_, _, _, err = h.exec(c.ID, runtime.ExecConfig{Command: []string{"true"}})
	want(t, err, runtime.ErrNotFound)
	h.noTrace()
}

// A command whose caller goes away is killed.
func TestExecCancelled(t *testing.T) {
	h := newHost(t)
	c := h.sleeper()
	ctx, cancel := context.WithCancel(t.Context())
	started := &notify{done: make(chan struct{})}
	go func() {
		<-started.done
		cancel()
	}()
	stdin, hold := io.Pipe() // never ends by itself
	defer hold.Close()
	_, err := h.Exec(ctx, c.ID, runtime.ExecConfig{Command: []string{"sh", "-c", "echo started; sleep 999"}, Stdin: stdin, Stdout: started})
	want(t, err, context.Canceled)
	code, out, _, err := h.exec(c.ID, runtime.ExecConfig{Command: []string{"ps"}})
	if err != nil || code != 0 || strings.Contains(out, "sleep 999") {
		t.Errorf("it runs on: code %d, error %v\n%s", code, err, out)
	}
	h.noTrace()
}

// An agent that is killed while a command runs leaves neither it nor its pipes behind for longer than until the next one connects.
// That one's own commands are not concerned.
func TestExecOfKilledAgent(t *testing.T) {
	if of := os.Getenv(envExec); of != "" {
		execUntilKilled(t, strings.Split(of, ":"))
		return
	}
	h := newHost(t)
	c := h.sleeper()
	h.abandonCommand(c.ID)
	h.reopen()
	stdin, end := io.Pipe()
	own := &notify{done: make(chan struct{})}
	ended := make(chan error, 1)
	go func() {
		code, err := h.Exec(t.Context(), c.ID, runtime.ExecConfig{Command: []string{"sh", "-c", "echo started; cat; echo end"}, Stdin: stdin, Stdout: own})
		if err == nil && code != 0 {
			err = fmt.Errorf("code %d", code)
		}
		ended <- err
	}()
	<-own.done
	h.commandEnds(c.ID)
	end.Close()
	if err := <-ended; err != nil || own.String() != "started\nend\n" {
		t.Errorf("a command of the new agent's: %v, %q", err, own.String())
	}
	h.noTrace()
}

// An agent is killed while a command is started: here between its first output and the opening of its stderr, for which
// the shim waits until somebody reads there.
func TestExecOfAgentKilledAtItsStart(t *testing.T) {
	h := newHost(t)
	c := h.sleeper()
	dir := filepath.Join(h.config.RunDir, "exec", "killed")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	stdout, stderr := filepath.Join(dir, "exec-1-stdout"), filepath.Join(dir, "exec-1-stderr")
	for _, pipe := range []string{stdout, stderr} {
		if err := syscall.Mkfifo(pipe, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	command, err := typeurl.MarshalAny(&specs.Process{
		Args: []string{"sh", "-c", "echo started; exec sleep 999"}, Env: []string{"PATH=/bin"}, Cwd: "/",
	})
	if err != nil {
		t.Fatal(err)
	}
	tasks, ctx := h.client().TaskService(), namespaces.WithNamespace(t.Context(), testNamespace)
	if _, err := tasks.Exec(ctx, &task.ExecProcessRequest{ContainerID: c.ID, ExecID: "exec-1", Stdout: stdout, Stderr: stderr, Spec: typeurl.MarshalProto(command)}); err != nil {
		t.Fatal(err)
	}
	ctx, kill := context.WithCancel(ctx)
	started := make(chan error, 1)
	go func() {
		_, err := tasks.Start(ctx, &task.StartRequest{ContainerID: c.ID, ExecID: "exec-1"})
		started <- err
	}()
	said, err := os.Open(stdout)
	if err != nil {
		t.Fatal(err)
	}
	defer said.Close()
	if _, err := io.ReadFull(said, make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	kill()
	if err := <-started; err == nil {
		t.Fatal("it was started")
	}
	h.reopen()
	h.commandEnds(c.ID)
	h.noTrace()
}

// commandEnds waits until sleep 999 runs no more in a container.
func (h *host) commandEnds(id string) {
	h.t.Helper()
	h.eventually("the command is gone", func() error {
		code, out, _, err := h.exec(id, runtime.ExecConfig{Command: []string{"ps"}})
		if err == nil && (code != 0 || strings.Contains(out, "sleep 999")) {
			err = fmt.Errorf("code %d: %s", code, out)
		}
		return err
	})
}

// abandonCommand leaves sleep 999 in a container, as an agent that is killed does.
func (h *host) abandonCommand(id string) {
	h.t.Helper()
	agent := exec.Command(os.Args[0], "-test.run=^TestExecOfKilledAgent$")
	agent.Env = append(os.Environ(), envExec+"="+strings.Join([]string{h.config.Address, h.config.RunDir, id}, ":"))
	output := must(agent.StdoutPipe())
	if err := agent.Start(); err != nil {
		h.t.Fatal(err)
	}
	if _, err := io.ReadFull(output, make([]byte, 1)); err != nil { // the command runs
		h.t.Fatal(err)
	}
	_ = agent.Process.Kill()
	_ = agent.Wait()
}

const envExec = "PICKET_TEST_EXEC"

// execUntilKilled runs a command that does not end and says when it has started.
func execUntilKilled(t *testing.T, of []string) {
	r, err := runtime.New(runtime.Config{Address: of[0], Namespace: testNamespace, RunDir: of[1]})
	if err != nil {
		t.Fatal(err)
	}
	_, err = r.Exec(t.Context(), of[2], runtime.ExecConfig{Command: []string{"sh", "-c", "echo started; exec sleep 999"}, Stdout: os.Stdout})
	t.Fatal(err)
}

// What a command leaves in the background does not keep its caller.
func TestExecBackground(t *testing.T) {
	h := newHost(t)
	c := h.sleeper()
	done := make(chan error, 1)
	go func() {
		code, out, _, err := h.exec(c.ID, runtime.ExecConfig{Command: []string{"sh", "-c", "sleep 500 & echo now"}})
		if err == nil && (code != 0 || out != "now\n") {
			err = fmt.Errorf("code %d, out %q", code, out)
		}
		done <- err
	}()
	select {
	case err := <-done:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(20 * time.Second):
		t.Error("the caller waits for what is in the background")
	}
	h.noTrace()
}

// A terminal has one output, a size that follows the caller's, and control characters.
func TestExecTerminal(t *testing.T) {
	h := newHost(t)
	c := h.sleeper()
	resize := make(chan runtime.TerminalSize, 1)
	resize <- runtime.TerminalSize{Width: 123, Height: 45}
	stdin, keyboard := io.Pipe()
	screen := &notify{done: make(chan struct{})}
	go func() {
		<-screen.done // the shell is there
		fmt.Fprint(keyboard, "until stty size | grep -q '45 123'; do sleep 0.01; done; tty; echo $TERM; stty size; exit\n")
	}()
	code, err := h.Exec(t.Context(), c.ID, runtime.ExecConfig{
		Command: []string{"sh", "-c", "echo ready; exec sh"}, TTY: true, Stdin: stdin, Stdout: screen, Resize: resize,
	})
	if err != nil || code != 0 {
		t.Errorf("code %d, error %v", code, err)
	}
	for _, line := range []string{"/dev/pts/", "xterm\r\n", "45 123\r\n"} {
		if !strings.Contains(screen.String(), line) {
			t.Errorf("no %q on the screen: %q", line, screen.String())
		}
	}
	keyboard.Close()
	h.noTrace()
}

// noTrace: exec's pipes are gone.
func (h *host) noTrace() {
	h.t.Helper()
	h.eventually("exec's pipes are gone", func() error {
		entries, err := os.ReadDir(filepath.Join(h.config.RunDir, "exec"))
		if err == nil && len(entries) > 0 {
			err = fmt.Errorf("it leaves %v", entries)
		}
		if os.IsNotExist(err) {
			return nil
		}
		return err
	})
}

// notify is output that tells of its first byte.
type notify struct {
	mu   sync.Mutex
	text bytes.Buffer
	once sync.Once
	done chan struct{}
}

func (n *notify) Write(p []byte) (int, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.once.Do(func() { close(n.done) })
	return n.text.Write(p)
}

func (n *notify) String() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.text.String()
}
