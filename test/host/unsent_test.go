//go:build realhost

package host

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/runtime/runtimetest"
)

// The user interrupts an uninstallation that waits for a busy server, and runs it again.
func TestUninstallDeliversThePodsLastData(t *testing.T) {
	if !inMachine(t) {
		return
	}
	h := newRealHost(t)
	h.start()
	server := h.runSender()
	h.stop()

	interrupted, cancel := context.WithTimeout(t.Context(), 4*time.Second)
	defer cancel()
	if err := agent.Uninstall(interrupted, h.cfg); err == nil {
		t.Fatal("the uninstallation has not waited for the server")
	}

	removed := make(chan error)
	go func() { removed <- agent.Uninstall(t.Context(), h.cfg) }()
	time.Sleep(time.Second) // an uninstallation that does not wait would remove the network meanwhile
	_ = server.SetReadDeadline(time.Now().Add(20 * time.Second))
	if received, err := io.Copy(io.Discard, server); err != nil {
		t.Errorf("the pod's data has not arrived in full, but only %d bytes: %v", received, err)
	}
	if err := <-removed; err != nil {
		t.Error(err)
	}

	if log := h.log.tail(100); strings.Contains(log, "lost") {
		t.Errorf("the log reports a loss:\n%s", log)
	}
}

// runSender runs a pod with its own network, which writes to a server until all buffers are full. It returns the server's end.
func (h *realHost) runSender() net.Conn {
	h.t.Helper()
	listener, err := net.Listen("tcp", runtimetest.MachineAddress+":6514")
	if err != nil {
		h.t.Fatal(err)
	}
	defer listener.Close()

	ds := busyDaemon("sender", "busybox:1", "")
	spec := &ds.Spec.Template.Spec
	spec.HostNetwork = false
	spec.TerminationGracePeriodSeconds = new(int64(1))
	spec.Containers[0].Command = []string{"sh", "-c", "exec nc " + runtimetest.MachineAddress + " 6514 </dev/zero"}
	if _, err := h.clientset().AppsV1().DaemonSets("default").Create(h.t.Context(), ds, metav1.CreateOptions{}); err != nil {
		h.t.Fatal(err)
	}
	h.settled(h.clientset())

	server, err := listener.Accept()
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { server.Close() })
	return server
}
