//go:build realhost

package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	goruntime "runtime"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// The process of a created container is let go before containerd starts it. An agent that dies in between leaves a process that runs and
// a containerd that does not know: the next start tells it. One that died a moment earlier has not even left runc what it waits for.
func TestStartOfWhatRunsAlready(t *testing.T) {
	released := func(h *host, _ string) {
		if id := h.pods[0] + "-web-0"; !h.Release(h.t.Context(), id) {
			h.t.Fatal("the process does not wait to be released: every start is slower than it could be")
		}
	}
	t.Run("released", func(t *testing.T) { startsWhatRuns(newHost(t), released) })
	t.Run("half released", func(t *testing.T) {
		startsWhatRuns(newHost(t), func(h *host, fifo string) {
			if token, err := os.ReadFile(fifo); err != nil || string(token) != "0" {
				h.t.Fatalf("%q, %v", token, err)
			}
		})
	})
	// Some hosts have crun under runc's name. Its processes wait for somebody to write.
	containerd := withCrun(t)
	t.Run("released, crun", func(t *testing.T) { startsWhatRuns(newHostOn(t, containerd), released) })
	t.Run("half released, crun", func(t *testing.T) {
		startsWhatRuns(newHostOn(t, containerd), func(h *host, fifo string) {
			if err := os.WriteFile(fifo, []byte{0}, 0); err != nil {
				h.t.Fatal(err)
			}
		})
	})
}

func startsWhatRuns(h *host, letGo func(h *host, fifo string)) {
	w := h.watch()
	c := h.shell(h.newPod(), "web", "trap 'exit 3' TERM; echo once; while true; do sleep 1 & wait; done")
	h.create(c)
	letGo(h, filepath.Join("/run/containerd/runc", testNamespace, c.ID, "exec.fifo"))
	once := func() error {
		if got := h.log(c); got != "once\n" {
			return fmt.Errorf("its log is %q", got)
		}
		return nil
	}
	h.eventually("it runs", once)
	if s := h.status(c.ID); s.State != runtime.ContainerCreated {
		h.t.Fatalf("containerd knows already: %v", s.State)
	}
	for range 2 {
		if err := h.StartContainer(h.t.Context(), c.ID); err != nil {
			h.t.Fatal(err)
		}
		if s := h.status(c.ID); s.State != runtime.ContainerRunning {
			h.t.Fatalf("%+v", s)
		}
	}
	if err := h.SignalContainer(h.t.Context(), c.ID, "TERM"); err != nil {
		h.t.Fatal(err)
	}
	if e := w.expect(runtime.EventExit, c.ID); e.ExitCode != 3 {
		h.t.Errorf("%+v", e)
	}
	if err := once(); err != nil {
		h.t.Error(err)
	}
}

// withCrun starts a containerd that finds crun where it looks for runc.
func withCrun(t *testing.T) *runtimetest.Containerd {
	t.Helper()
	containerd, err := exec.LookPath("containerd")
	if err != nil {
		t.Fatal(err)
	}
	crun, err := exec.LookPath("crun")
	if err != nil { // not installed: the package was unpacked for the tests
		packages, err := runtimetest.DebianDir()
		if err != nil {
			t.Fatal(err)
		}
		crun = fmt.Sprintf("env LD_LIBRARY_PATH=$(echo %[1]s/usr/lib/*-linux-gnu*) %[1]s/usr/bin/crun", packages)
	}
	// It refuses cgroup v1 where v2 has controllers beside it: there it is not shown v2.
	script := "#!/bin/sh\n[ $$ = \"$UNSHARED\" ] || UNSHARED=$$ exec unshare -m \"$0\" \"$@\"\numount /sys/fs/cgroup/unified 2>/dev/null\nexec " + crun + " \"$@\"\n"
	dir := t.TempDir()
	if err := errors.Join(os.Symlink(containerd, dir+"/containerd"), os.WriteFile(dir+"/runc", []byte(script), 0o755)); err != nil {
		t.Fatal(err)
	}
	t.Setenv(runtimetest.EnvContainerd, dir+"/containerd")
	return runtimetest.StartContainerd(t)
}

// A created process that is slow to run, on a host that is busy, is not killed by the one that lets it go.
func TestStartOfASlowProcess(t *testing.T) {
	h := newHost(t)
	c := h.shell(h.newPod(), "web", "echo once; while true; do sleep 1; done")
	h.create(c)
	pid := int(h.status(c.ID).Pid)
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	started := make(chan error, 1)
	go func() { started <- h.StartContainer(t.Context(), c.ID) }()
	time.Sleep(60 * time.Millisecond) // longer than such a process takes on any host that is not
	if err := syscall.Kill(pid, syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	if err := <-started; err != nil {
		t.Fatal(err)
	}
	h.eventually("it runs", func() error {
		if got := h.log(c); got != "once\n" {
			return fmt.Errorf("its log is %q", got)
		}
		return nil
	})
}

// killUnnoticed kills a container's process, and keeps its shim from noticing until reap is called on the same goroutine: the kernel
// reports the exit of a traced process to its tracer first.
func killUnnoticed(t *testing.T, pid int) (reap func()) {
	t.Helper()
	goruntime.LockOSThread() // the tracer is a thread; it ends with the test
	if err := errors.Join(unix.PtraceSeize(pid), unix.Kill(pid, unix.SIGKILL)); err != nil {
		t.Fatal(err)
	}
	wait := func(options int) {
		err := error(unix.EINTR)
		for errors.Is(err, unix.EINTR) {
			err = unix.Waitid(unix.P_PID, pid, &unix.Siginfo{}, unix.WEXITED|unix.WALL|options, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	wait(unix.WNOWAIT)
	return func() { wait(0) }
}

// runc can see that a process has exited before the shim does. That is an exit, not a failure to start.
func TestExitThatTheShimNoticesLate(t *testing.T) {
	h := newHost(t)
	c := h.shell(h.newPod(), "web", "echo once; exec sleep 1000")
	h.create(c)
	if !h.Release(t.Context(), c.ID) {
		t.Fatal("the process was not released")
	}
	h.eventually("it runs", func() error { return h.contains(c, "once") })
	reap := killUnnoticed(t, int(h.status(c.ID).Pid))
	started := make(chan error, 1)
	go func() { started <- h.StartContainer(t.Context(), c.ID) }()
	select {
	case err := <-started:
		started <- err
	case <-time.After(time.Second): // it waits for the shim
	}
	reap()
	if err := <-started; err != nil {
		t.Errorf("start: %v", err)
	}
	if s := h.exited(c.ID); s.ExitCode != 137 {
		t.Errorf("%+v", s)
	}

	c = h.shell(h.newPod(), "web", "exec sleep 1000")
	h.start(c)
	if _, _, _, err := h.exec(c.ID, runtime.ExecConfig{Command: []string{"sleep", "1000"}, Timeout: time.Millisecond}); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("exec with a timeout: %v", err)
	}
	defer killUnnoticed(t, int(h.status(c.ID).Pid))()
	if _, _, _, err := h.exec(c.ID, runtime.ExecConfig{Command: []string{"sleep", "0"}}); !errors.Is(err, runtime.ErrNotFound) {
		t.Errorf("exec: %v", err)
	}
}
