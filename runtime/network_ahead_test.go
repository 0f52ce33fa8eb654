//go:build realhost

package runtime_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/internal/sys/hostport"
)

// The setup of a warm pod fails if the host could not publish the pod's ports later.
func TestHostPortsAreCheckedAhead(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	check := func(want string) {
		t.Helper()
		p := aPod()
		h.setUp(p) // a pod without ports works
		_, err := h.SetUpPod(hostport.PublishLater(t.Context()), p)
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("got %v, want %q", err, want)
		}
		h.tearDown(p.UID)
	}
	check("")
	path := os.Getenv("PATH")
	beforeRestore(t, `case $rules in *multiport*) echo "Extension multiport revision 0 not supported, missing kernel module?" >&2; exit 1; esac`)
	check("the kernel lacks the modules of iptables")
	t.Setenv("PATH", path)

	h.usePlugins()
	check("")
	if err := os.Remove(filepath.Join(h.plugins, "portmap")); err != nil {
		t.Fatal(err)
	}
	check("CNI plugin portmap is not in runtime.cniBin")
}
