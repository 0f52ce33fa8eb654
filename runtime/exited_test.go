//go:build realhost

package runtime_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/containerd/containerd/api/services/tasks/v1"

	"github.com/picketd/picket/runtime"
)

func (h *host) awaitNoTask(id string) {
	h.t.Helper()
	service := h.client().TaskService()
	h.eventually("the task is deleted", func() error {
		if response, err := service.Get(h.t.Context(), &tasks.GetRequest{ContainerID: id}); err == nil {
			return fmt.Errorf("it is %s", response.Process.Status)
		}
		return nil
	})
}

// The task of an exited container is deleted, which completes its log. Its exit status stays until the host reboots.
func TestExitedContainerKeepsItsStatusWithoutATask(t *testing.T) {
	h := newHost(t)
	gate := t.TempDir()
	c := h.shell(h.newPod(), "web", "until [ -e /gate/open ]; do sleep 0.02; done; printf 'last words'; exit 7")
	c.Mounts = []runtime.Mount{{Source: gate, Destination: "/gate"}}
	h.start(c)
	if err := h.FlushLog(t.Context(), c.ID); err != nil || h.status(c.ID).State != runtime.ContainerRunning {
		t.Fatalf("FlushLog of a running container: %v, %+v", err, h.status(c.ID))
	}
	if err := h.Close(); err != nil { // it exits while no agent runs
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(gate, "open"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := h.client().TaskService().Wait(t.Context(), &tasks.WaitRequest{ContainerID: c.ID}); err != nil {
		t.Fatal(err)
	}
	h.open()
	before := h.status(c.ID)
	h.awaitNoTask(c.ID)
	h.eventually("the log is complete", func() error { return h.contains(c, "last words") })

	h.reopen()
	h.create(c) // a repeated call does not run it again
	if s := h.status(c.ID); s.State != runtime.ContainerExited || s.ExitCode != 7 || !s.FinishedAt.Equal(before.FinishedAt) {
		t.Errorf("without its task: %+v, before: %+v", s, before)
	}

	path := filepath.Join(h.config.RunDir, "exits", c.ID)
	saved, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, bytes.ReplaceAll(saved, []byte(`"boot":"`), []byte(`"boot":"earlier-`)), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	if s := h.status(c.ID); s.State != runtime.ContainerUnknown {
		t.Errorf("after a reboot: %+v", s)
	}
	h.remove(c.ID)
	if _, err := os.Stat(path); !os.IsNotExist(err) {
		t.Errorf("the exit status of a removed container: %v", err)
	}
}

// FlushLog ends the pod's shim with its last task. The next attempt is created at that moment.
func TestNextAttemptAfterFlushLog(t *testing.T) {
	h := newHost(t)
	w := h.watch()
	p := h.newPod()
	for i := range 5 {
		c := h.shell(p, fmt.Sprint("web", i), "printf 'last words'")
		h.start(c)
		w.exits(c.ID)
		if err := h.FlushLog(t.Context(), c.ID); err != nil {
			t.Fatal(err)
		}
		if err := h.contains(c, "last words"); err != nil {
			t.Fatal(err)
		}
	}
}
