//go:build realhost

package runtime_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/runtime"
)

// A program that listens on a loopback address keeps its clients, whether it starts before or after the pod. The pod gets all other
// addresses, and that address too when the program has stopped.
func TestHostPortBesideALoopbackListener(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.config.Pulse = 100 * time.Millisecond
	for _, configure := range []func(){h.reopen, h.usePlugins} {
		configure()
		resolver := serve(t, ownNetwork, "127.0.0.53:8080", "resolver")
		p := aPod()
		p.Ports = []runtime.PortMapping{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}
		h.setUp(p)
		serve(t, h.path(p.UID, "net"), ":80", "pod")
		if err := errors.Join(expect("127.0.0.53:8080", "resolver"), expect("127.0.0.1:8080", "pod"), expect("10.91.7.1:8080", "pod")); err != nil {
			t.Error(err)
		}
		late := serve(t, ownNetwork, "127.0.0.1:8080", "late")
		resolver.Close()
		eventually(t, func() error { return errors.Join(expect("127.0.0.1:8080", "late"), expect("127.0.0.53:8080", "pod")) })
		late.Close()
		h.tearDown(p.UID)
		if left := h.traces(); strings.Contains(left, "--dport 8080") {
			t.Errorf("left:\n%s", left)
		}
	}
}
