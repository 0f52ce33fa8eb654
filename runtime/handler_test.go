//go:build realhost

package runtime_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// wrapper adds a variable to each container, as NVIDIA's runtime adds devices. It notes a start for which the process does not wait.
const wrapper = `#!/bin/sh
for arg; do
	case $previous in
	--root) root=$arg ;;
	--bundle) sed -i "s/\"env\":\[/&\"HANDLER=${0##*/}\",/" "$arg/config.json" ;;
	start) [ -p "$root/$arg/exec.fifo" ] || echo "$arg" >>"${0%/*}/early" ;;
	esac
	previous=$arg
done
exec runc "$@"
`

const wrappedRuntimes = `
[plugins."io.containerd.grpc.v1.cri".containerd]
  default_runtime_name = "usual"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes]
  usual = {runtime_type = "io.containerd.runc.v2", options = {BinaryName = "DIR/usual"}}
  gpu = {runtime_type = "io.containerd.runc.v2", options = {BinaryName = "DIR/gpu", Root = "DIR/gpu-state"}}
[plugins."io.containerd.grpc.v1.cri".cni]
  bin_dir = "DIR/cni"
  conf_dir = "DIR/cni"
`

// New containers get the runtime that containerd is configured with, whether its CRI plugin runs or not. Running containers are left alone.
func TestRuntimeHandlers(t *testing.T) {
	for name, enabled := range map[string]string{"CRI plugin": `"[^"]*(cri|nri|podsandbox)[^"]*", `, "files": "^$"} {
		t.Run(name, func(t *testing.T) {
			h := newHostOn(t, runtimetest.StartContainerd(t))
			for _, program := range []string{"usual", "gpu"} {
				if err := os.WriteFile(filepath.Join(h.containerd.Dir, program), []byte(wrapper), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			container := func(p runtime.PodConfig, name, handler string) runtime.ContainerConfig {
				c := h.shell(p, name, `echo "handler=$HANDLER."; sleep 1000`)
				c.RuntimeHandler = handler
				return c
			}
			p := h.newPod()
			before, usual, gpu := container(p, "before", ""), container(p, "usual", ""), container(p, "gpu", "gpu")
			h.start(before)
			err := h.CreateContainer(t.Context(), gpu)
			want(t, err, runtime.ErrConfig)
			if !strings.Contains(err.Error(), `"gpu" is not configured on this host (available: runc): add containerd.runtimes.gpu`) {
				t.Errorf("got %v", err)
			}

			pid, events := h.status(before.ID).Pid, h.watch()
			configure(t, h.containerd, enabled, "", wrappedRuntimes)
			events.expect(runtime.EventConnected, "")
			h.start(gpu)
			adopted := container(p, "adopted", "")
			h.start(usual)
			h.create(adopted)
			h.reopen()
			if err := h.StartContainer(t.Context(), adopted.ID); err != nil {
				t.Fatal(err)
			}
			shared := container(h.sharing(), "shared", "gpu")
			h.setUp(shared.Pod)
			h.start(shared)
			for c, handler := range map[*runtime.ContainerConfig]string{&before: "", &usual: "usual", &adopted: "usual", &gpu: "gpu", &shared: "gpu"} {
				h.eventually(c.Name+" has its runtime", func() error { return h.contains(*c, fmt.Sprintf("handler=%s.", handler)) })
			}
			if code, _, stderr, err := h.exec(gpu.ID, runtime.ExecConfig{Command: []string{"true"}}); code != 0 || err != nil {
				t.Errorf("exec: %d, %s, %v", code, stderr, err)
			}
			if early, err := os.ReadFile(filepath.Join(h.containerd.Dir, "early")); err == nil {
				t.Errorf("ran before their runtime started them: %s", early)
			}
			if s := h.status(before.ID); s.State != runtime.ContainerRunning || s.Pid != pid {
				t.Errorf("the first container is %s, process %d, not %d", s.State, s.Pid, pid)
			}
		})
	}
}
