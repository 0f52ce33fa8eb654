//go:build realhost

package runtime_test

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	task "github.com/containerd/containerd/api/runtime/task/v2"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/ttrpc"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// What a shim that does not answer keeps may well run: of that nothing is said until it answers. Then the agent does what it could not
// do before, ends commands of earlier agents and watches log writers.
func TestSilentShim(t *testing.T) {
	h := newHost(t)
	c := h.sleeper()
	pid := int(h.status(c.ID).Pid) // until an agent comes back, a shim may wait for it while it starts the command
	h.abandonCommand(c.ID)
	answers := runtimetest.StopShim(t, pid)
	h.reopen()
	w := h.watch()
	if all, err := h.Containers(t.Context()); err != nil || len(all) != 1 || all[0].State != runtime.ContainerSilent {
		t.Errorf("%+v, %v", all, err)
	}
	_, err := h.ContainerStatus(t.Context(), c.ID)
	want(t, err, runtime.ErrUnavailable)
	_, err = h.Stats(t.Context(), c.ID)
	want(t, err, runtime.ErrNotFound)
	answers()
	if s := h.status(c.ID); s.State != runtime.ContainerRunning {
		t.Errorf("%+v", s)
	}
	h.commandEnds(c.ID)
	h.noTrace()
	h.killLogger(c.ID)
	w.expect(runtime.EventLogWriterLost, c.ID)

	// What is to be killed dies with a shim that never answers.
	runtimetest.StopShim(t, int(h.status(c.ID).Pid))
	if err := h.SignalContainer(t.Context(), c.ID, "SIGTERM"); err == nil || !strings.Contains(err.Error(), "its shim does not answer") {
		t.Errorf("SIGTERM: %v", err)
	}
	_ = h.SignalContainer(t.Context(), c.ID, "SIGKILL") // the shim cannot say that it worked
	w.expect(runtime.EventExit, c.ID)
	h.remove(c.ID)
	h.eventually("the shim is gone", func() error { return h.shims(0) })
}

// containerd lists the task of a dead shim until it has cleaned up, and answers "ttrpc: closed" meanwhile.
func TestRemoveContainerOfADeadShim(t *testing.T) {
	h := own(t)
	c := h.sleeper()
	pid := int(h.status(c.ID).Pid)
	for _, shim := range h.containerd.Shims() {
		if err := syscall.Kill(shim, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
	}
	h.remove(c.ID)
	if runtimetest.Alive(pid) {
		t.Error("the container's process still runs")
	}
}

// A shim that containerd has forgotten, with a task that it still counts, ends with its pod. One that has another container of a pod
// is none of those.
func TestForgottenShim(t *testing.T) {
	h := own(t)
	c, other := h.shell(h.newPod(), "web", "sleep 1000"), h.shell(h.newPod(), "web", "sleep 1000")
	h.start(c)
	h.start(other)
	pid := int(h.status(c.ID).Pid)
	if err := h.containerd.Kill(); err != nil {
		t.Fatal(err)
	}
	bundle := filepath.Join(h.containerd.Dir, "state/io.containerd.runtime.v2.task", testNamespace, c.ID)
	if err := syscall.Unmount(bundle+"/rootfs", 0); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(bundle); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(filepath.Join("/run/containerd/runc", testNamespace, c.ID)) }) // containerd would have
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if err := h.containerd.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	h.reopen()
	h.watch()
	h.remove(c.ID)
	if err := h.shims(2); err != nil {
		t.Fatalf("nothing is shown: %v", err)
	}
	if err := h.TearDownPod(t.Context(), runtime.PodConfig{UID: c.Pod.UID}); err != nil {
		t.Error(err)
	}
	h.eventually("the shim ends", func() error { return h.shims(1) })
	if s := h.status(other.ID); s.State != runtime.ContainerRunning {
		t.Errorf("another pod's container: %+v", s)
	}
}

// A containerd that was killed while it made a task has a shim of it that knows of no task. It goes with the container, and a task of
// the same name can be made.
func TestShimWithoutItsTask(t *testing.T) {
	h := newHost(t)
	p := h.sharing()
	c := h.shell(p, "web", "exit 0")
	h.setUp(p)
	h.create(c)
	for _, id := range []string{c.ID, "pause." + p.UID} {
		h.loseTask(p.UID, id)
	}
	h.setUp(p)
	h.remove(c.ID)
	h.output(c)
	h.wantNothingOf(p)
}

// A containerd that was killed when it had just begun with a task leaves a directory that the next one cannot clean up.
func TestHalfMadeTask(t *testing.T) {
	h := own(t)
	p := h.sharing()
	c := h.shell(p, "web", "exit 0")
	h.setUp(p)
	h.create(c)
	if err := h.Close(); err != nil { // a running agent would record the loss of the task as an exit
		t.Fatal(err)
	}
	for _, id := range []string{c.ID, "pause." + p.UID} {
		h.loseTask(p.UID, id)
	}
	if err := h.containerd.Kill(); err != nil {
		t.Fatal(err)
	}
	for _, shim := range h.containerd.Shims() {
		_ = syscall.Kill(shim, syscall.SIGKILL)
	}
	for _, id := range []string{c.ID, "pause." + p.UID} {
		bundle := filepath.Join(h.containerd.Dir, "state/io.containerd.runtime.v2.task", testNamespace, id)
		_ = syscall.Unmount(bundle+"/rootfs", 0)
		for _, name := range []string{"address", "bootstrap.json", "runtime", "shim-binary-path", "options.json", "init.pid", "log", "log.json"} {
			if err := os.Remove(filepath.Join(bundle, name)); err != nil && !errors.Is(err, os.ErrNotExist) { // each containerd has its own
				t.Fatal(err)
			}
		}
	}
	if err := h.containerd.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	h.open()
	h.watch()
	h.setUp(p)
	h.output(c)
	h.wantNothingOf(p)
}

// A shim that was killed while it made a process can leave a directory, with the container's files mounted in it, that containerd does
// not clean up any more.
func TestTaskOfAKilledShim(t *testing.T) {
	h := newHost(t)
	c := h.shell(h.newPod(), "web", "exit 0")
	bundle := filepath.Join(h.containerd.Dir, "state/io.containerd.runtime.v2.task", testNamespace, c.ID)
	if err := os.MkdirAll(bundle+"/rootfs", 0o711); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"address", "config.json", "runtime"} {
		if err := os.WriteFile(filepath.Join(bundle, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	layer := t.TempDir()
	file := filepath.Join(layer, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount(layer, bundle+"/rootfs", "", syscall.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	h.output(c)
	if _, err := os.Stat(file); err != nil {
		t.Errorf("removed through the mount: %v", err)
	}
}

// An agent that is killed while containerd starts a pod's shim for it can leave one that listens and never answers: containerd stops
// reading the pipe of its log, which it waits to open. The pod's next container, or its end, is not held up by it.
func TestMuteShim(t *testing.T) {
	h := newHost(t)
	run := filepath.Join(t.TempDir(), "run")
	if err := os.Symlink(filepath.Dir(h.containerd.Address), run); err != nil {
		t.Fatal(err)
	}
	h.config.Address = filepath.Join(run, filepath.Base(h.containerd.Address)) // not containerd's name for it
	h.reopen()
	c := h.shell(h.newPod(), "web", "echo started")
	h.muteShim(c.Pod.UID)
	if got := h.output(c); got != "started\n" {
		t.Errorf("log: %q", got)
	}
	p := h.newPod()
	h.muteShim(p.UID)
	if err := h.TearDownPod(t.Context(), runtime.PodConfig{UID: p.UID}); err != nil {
		t.Error(err)
	}
	h.remove(c.ID)
	h.eventually("the shims end", func() error { return h.shims(0) })
}

// loseTask ends a task and has the shim forget it, behind containerd's back.
func (h *host) loseTask(podUID, id string) {
	h.t.Helper()
	sum := sha256.Sum256([]byte(filepath.Join(h.config.Address, testNamespace, podUID)))
	conn, err := net.Dial("unix", fmt.Sprintf("/run/containerd/s/%x", sum))
	if err != nil {
		h.t.Fatal(err)
	}
	client := ttrpc.NewClient(conn)
	defer client.Close()
	call := func(method string, request, response any) {
		h.t.Helper()
		err := client.Call(h.t.Context(), "containerd.task.v3.Task", method, request, response)
		if errdefs.IsNotImplemented(errgrpc.ToNative(err)) { // of containerd 1
			err = client.Call(h.t.Context(), "containerd.task.v2.Task", method, request, response)
		}
		if err != nil {
			h.t.Fatal(err)
		}
	}
	call("Kill", &task.KillRequest{ID: id, Signal: 9}, &emptypb.Empty{})
	call("Wait", &task.WaitRequest{ID: id}, &task.WaitResponse{})
	call("Delete", &task.DeleteRequest{ID: id}, &task.DeleteResponse{})
}

// muteShim starts a pod's shim as containerd does, but for a reader of its log.
func (h *host) muteShim(podUID string) {
	h.t.Helper()
	bundle := h.t.TempDir()
	spec, err := json.Marshal(specs.Spec{Annotations: map[string]string{"io.kubernetes.cri.sandbox-id": podUID}})
	if err != nil {
		h.t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(bundle, "config.json"), spec, 0o600); err != nil {
		h.t.Fatal(err)
	}
	if err := syscall.Mkfifo(filepath.Join(bundle, "log"), 0o600); err != nil {
		h.t.Fatal(err)
	}
	start := exec.Command("containerd-shim-runc-v2", "-namespace", testNamespace, "-id", podUID, "-address", h.containerd.Address, "start")
	start.Dir = bundle
	start.Env = append(os.Environ(), "TTRPC_ADDRESS="+h.containerd.Address+".ttrpc", "GRPC_ADDRESS="+h.containerd.Address)
	if out, err := start.CombinedOutput(); err != nil {
		h.t.Fatalf("%v: %s", err, out)
	}
}
