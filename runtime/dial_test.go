//go:build realhost

package runtime_test

import (
	"io"
	"strings"
	"testing"

	"github.com/picketd/picket/runtime"
)

// What listens on a pod's loopback is reached there, and nowhere else.
func TestDial(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	p, onHost := aPod(), aPod()
	onHost.HostNetwork = true
	h.setUp(p)
	serve(t, h.path(p.UID, "net"), "127.0.0.1:80", "four")
	serve(t, h.path(p.UID, "net"), "[::1]:81", "six")
	serve(t, ownNetwork, "127.0.0.1:82", "host")
	for _, c := range []struct {
		pod  runtime.PodConfig
		port uint16
		want string
	}{{p, 80, "four"}, {p, 81, "six"}, {p, 82, ""}, {onHost, 80, ""}, {onHost, 82, "host"}} {
		conn, err := h.Dial(t.Context(), c.pod, c.port)
		if err != nil {
			if c.want != "" || !strings.Contains(err.Error(), "nothing is listening on port") {
				t.Errorf("port %d: %v", c.port, err)
			}
			continue
		}
		got, err := io.ReadAll(conn)
		conn.Close()
		if err != nil || string(got) != c.want {
			t.Errorf("port %d answers %q %v, want %q", c.port, got, err, c.want)
		}
	}
	h.tearDown(p.UID)
	_, err := h.Dial(t.Context(), p, 80)
	want(t, err, runtime.ErrNotFound)
}
