//go:build realhost

package runtime_test

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"
)

// A daemon exits while the kernel still holds what it has written to a slow server. A log shipper has by then saved its position.
func TestSlowServerGetsThePodsLastData(t *testing.T) {
	if !inside(t) {
		return
	}
	world := aWorld(t)
	h := newNetHost(t)
	p := aPod()
	h.setUp(p)
	server, written := closeWithUnsentData(t, h.path(p.UID, "net"), world)

	removed := make(chan error)
	go func() {
		_, err := h.AwaitUnsent(t.Context(), p.UID)
		removed <- errors.Join(err, h.TearDownPod(t.Context(), p))
	}()
	time.Sleep(2 * time.Second) // the server is busy
	_ = server.SetReadDeadline(time.Now().Add(20 * time.Second))
	received, err := io.Copy(io.Discard, server)

	if err != nil || received != int64(written) {
		t.Errorf("the server has received %d of %d bytes: %v", received, written, err)
	}
	if err := <-removed; err != nil {
		t.Error(err)
	}
}

// closeWithUnsentData connects from a pod to a server in the world, writes until all buffers are full, and closes the pod's end.
func closeWithUnsentData(t *testing.T, pod, world string) (server net.Conn, written int) {
	t.Helper()
	const address = "192.0.2.2:6514"
	var listener net.Listener
	in(t, world, func() (err error) {
		listener, err = net.Listen("tcp", address)
		return err
	})
	defer listener.Close()
	var client net.Conn
	in(t, pod, func() (err error) {
		client, err = net.Dial("tcp", address)
		return err
	})
	defer client.Close()
	server = must(listener.Accept())
	t.Cleanup(func() { server.Close() })

	_ = client.SetWriteDeadline(time.Now().Add(500 * time.Millisecond))
	written, err := client.Write(make([]byte, 64<<20))
	if err == nil {
		t.Fatal("the buffers have taken all data")
	}
	return server, written
}
