package containerd

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/containerd/api/types/runc/options"
	runtimeoptions "github.com/containerd/containerd/api/types/runtimeoptions/v1"
	"github.com/containerd/typeurl/v2"
	"google.golang.org/protobuf/proto"
)

func TestHandlersFromFiles(t *testing.T) {
	for _, section := range []string{"io.containerd.grpc.v1.cri", "io.containerd.cri.v1.runtime"} {
		dir := t.TempDir()
		for name, text := range map[string]string{
			"config.toml": `imports = ["*.imported"]
				[CRI.runtimes]
				gpu = {runtime_type = "io.containerd.runc.v2", options = {BinaryName = "/old", Root = "/run/gpu", IoUid = 7, SystemdCgroup = false}}
				old = {runtime_type = "io.containerd.runc.v1"}
				own = {runtime_type = "io.containerd.runc.v2", runtime_path = "/opt/shim"}
				vm = {runtime_type = "io.containerd.kata.v2", options = {ConfigPath = "/vm.toml"}}
				bad = {options = {BinaryName = 1}}`,
			"a.imported": "[CRI]\ndefault_runtime_name = 'gpu'\n[CRI.runtimes.gpu.options]\nBinaryName = '/gpu'",
		} {
			text = strings.ReplaceAll(text, "CRI", "plugins.'"+section+"'.containerd")
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		var h handlers
		if err := ReadConfig(filepath.Join(dir, "config.toml"), h.add); err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]struct {
			shim    string
			options proto.Message
		}{
			"":     {"io.containerd.runc.v2", &options.Options{BinaryName: "/gpu", Root: "/run/gpu", IoUid: 7, SystemdCgroup: true}},
			"runc": {"io.containerd.runc.v2", &options.Options{SystemdCgroup: true}},
			"old":  {"io.containerd.runc.v2", &options.Options{SystemdCgroup: true}},
			"own":  {"/opt/shim", &options.Options{SystemdCgroup: true}},
			"vm":   {"io.containerd.kata.v2", &runtimeoptions.Options{ConfigPath: "/vm.toml"}},
		} {
			handler, findErr := h.find(name)
			info, err := handler.RuntimeInfo(true)
			if err := errors.Join(findErr, err); err != nil {
				t.Fatalf("%s, %q: %v", section, name, err)
			}
			if got, err := typeurl.UnmarshalAny(info.Options); err != nil || info.Name != want.shim || !proto.Equal(got.(proto.Message), want.options) {
				t.Errorf("%s, %q: %s with %v, %v", section, name, info.Name, got, err)
			}
		}
		if _, err := h.Runtimes["bad"].RuntimeInfo(false); !errors.Is(err, ErrHandler) {
			t.Errorf("%s: an option of the wrong type: %v", section, err)
		}
	}
}

// Containers without a class must start as they do on a host without any configuration.
func TestHandlersOfAnUnreadableConfiguration(t *testing.T) {
	h := readHandlers(filepath.Join(t.TempDir(), "none.sock"))
	if handler, err := h.find(""); err != nil || !handler.UsesRuncShim() {
		t.Errorf("the default is %v, %v", handler, err)
	}
	if _, err := h.find("gpu"); !errors.Is(err, ErrHandler) || !strings.Contains(err.Error(), "cannot read containerd's configuration") {
		t.Errorf("got %v", err)
	}
}

// These hosts ran their containers with runc before picket read the default runtime.
func TestUnusableDefaultHandler(t *testing.T) {
	runtimes := map[string]Handler{
		"removed": {Options: map[string]any{"BinaryName": filepath.Join(t.TempDir(), "none")}},
		"vm":      {Type: "io.containerd.kata.v2"},
		"wrapper": {Options: map[string]any{"BinaryName": "/bin/sh"}},
	}
	for name, usable := range map[string]bool{"undefined": false, "removed": false, "vm": false, "wrapper": true} {
		h := handlers{Default: name, Runtimes: runtimes}
		h.noDefault = h.checkDefault()
		if handler, err := h.find(""); err != nil || handler.Type != "" || (handler.Options != nil) != usable {
			t.Errorf("%s: the default is %v, %v", name, handler, err)
		}
	}
}

func TestDefaultHandlerIsCheckedAgain(t *testing.T) {
	program := filepath.Join(t.TempDir(), "gpu")
	var c Client
	c.handlers.Store(&handlers{Default: "gpu", Runtimes: map[string]Handler{"gpu": {Options: map[string]any{"BinaryName": program}}}})
	for _, installed := range []bool{false, true} {
		if installed {
			if err := os.WriteFile(program, nil, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		problem, err := c.CheckDefaultHandler(t.Context())
		if err != nil || strings.Contains(problem, program) == installed {
			t.Errorf("installed: %t, problem: %q, %v", installed, problem, err)
		}
		if handler, err := c.Handler(t.Context(), ""); err != nil || (handler.Options != nil) != installed {
			t.Errorf("installed: %t, the default is %v, %v", installed, handler, err)
		}
	}
}
