//go:build realhost

package runtime_test

import (
	"strings"
	"testing"
)

// A container that is to see another one's processes does, and cannot be made when there are none.
func TestTarget(t *testing.T) {
	h := newHost(t)
	p := h.newPod()
	web := h.shell(p, "web", "exec sleep 1234")
	h.start(web)
	debugger := h.shell(p, "debugger", "tr '\\0' ' ' < /proc/1/cmdline")
	debugger.Target = web.ID
	if got := h.output(debugger); got != "sleep 1234 \n" {
		t.Errorf("process 1 is %q", got)
	}
	h.remove(web.ID)
	debugger.ID += "1"
	if err := h.CreateContainer(t.Context(), debugger); err == nil || !strings.Contains(err.Error(), "is not running") {
		t.Errorf("without its target: %v", err)
	}
}
