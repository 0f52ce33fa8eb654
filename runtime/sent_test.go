//go:build realhost

package runtime_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// batchBytes fits into one segment, so that the kernel has no reason to send any byte twice.
const batchBytes = 1000

func TestCountSent(t *testing.T) {
	if !inside(t) {
		return
	}
	n := newNetHost(t)
	loopbacks, gateways := []string{"127.0.0.1"}, []string{"10.91.7.1"}
	if addresses, _ := os.ReadFile("/proc/net/if_inet6"); len(addresses) > 0 {
		n.config.PodCIDR += ",fd91:7::/64"
		loopbacks, gateways = append(loopbacks, "::1"), append(gateways, "fd91:7::1")
	} else {
		t.Log("this machine has no IPv6")
	}
	h := newHostOn(t, runtimetest.StartContainerd(t))
	h.config.RunDir, h.config.DataDir, h.config.CNIBin, h.config.PodCIDR = n.config.RunDir, n.config.DataDir, n.config.CNIBin, n.config.PodCIDR
	h.reopen()
	if _, err := h.CountSent(aPod().UID); err == nil {
		t.Error("a pod without processes has a counter")
	}
	if !isFile("/sys/fs/cgroup/cgroup.controllers") && !isFile("/sys/fs/cgroup/unified/cgroup.controllers") {
		t.Skip("this machine has no cgroup v2 hierarchy")
	}

	for family, loopback := range loopbacks {
		h.checkSent(h.newPod(), loopback, loopback)
		p := aPod()
		h.checkSent(p, must(h.SetUpPod(t.Context(), p)).IPs[family], gateways[family])
		if err := h.TearDownPod(t.Context(), p); err != nil {
			t.Error(err)
		}
	}
}

// checkSent lets a pod and this process exchange data. Only the payload of the pod may count, and nothing over loopback.
func (h *host) checkSent(p runtime.PodConfig, podIP, hostIP string) {
	defer h.removeContainers(context.Background(), p.UID)
	h.start(h.shell(p, "echo", "exec nc -ll -p 7 -e cat"))
	early := h.dialEcho(podIP)
	defer early.Close()
	h.echoBatch(early)

	counter, err := h.CountSent(p.UID)
	if err != nil {
		h.t.Fatal(err)
	}
	defer func() { want(h.t, counter.Close(), nil) }()
	var before uint64
	expectSent := func(what string, bytes uint64) {
		if net.ParseIP(podIP).IsLoopback() {
			bytes = 0
		}
		total := must(counter.Bytes())
		if total-before != bytes {
			h.t.Errorf("pod at %s, %s: counted %d bytes, want %d", podIP, what, total-before, bytes)
		}
		before = total
	}

	h.echoBatch(early)
	expectSent("a connection that is older than the counter", batchBytes)

	late := h.dialEcho(podIP)
	defer late.Close()
	h.echoBatch(late)
	expectSent("an accepted connection", batchBytes)

	backend := must(net.Listen("tcp", net.JoinHostPort(hostIP, "9")))
	defer backend.Close()
	go discardBatches(backend)
	h.output(h.shell(p, "batches", fmt.Sprintf("for i in 1 2 3 4 5; do head -c %d /dev/zero | nc %s 9; done", batchBytes, hostIP)))
	expectSent("a connection for each batch, in a container that has exited", 5*batchBytes)

	resolver := must(net.ListenPacket("udp", net.JoinHostPort(hostIP, "53")))
	defer resolver.Close()
	h.output(h.shell(p, "udp", "nslookup -timeout=1 unanswered.test "+hostIP+" || true"))
	expectSent("UDP", h.drain(resolver))

	h.output(h.shell(h.newPod(), "other", fmt.Sprintf("head -c %d /dev/zero | nc %s 9", batchBytes, hostIP)))
	expectSent("another pod", 0)
}

// drain returns the size of the datagrams that have arrived, which must be at least one.
func (h *host) drain(conn net.PacketConn) (total uint64) {
	for {
		want(h.t, conn.SetDeadline(time.Now().Add(time.Second)), nil)
		n, _, err := conn.ReadFrom(make([]byte, batchBytes))
		if err != nil && total == 0 {
			h.t.Fatalf("no datagram has arrived: %v", err)
		}
		if err != nil {
			return total
		}
		total += uint64(n)
	}
}

func (h *host) dialEcho(ip string) (conn net.Conn) {
	h.eventually("the pod listens", func() (err error) {
		conn, err = net.Dial("tcp", net.JoinHostPort(ip, "7"))
		return err
	})
	return conn
}

func (h *host) echoBatch(conn net.Conn) {
	batch := make([]byte, batchBytes)
	want(h.t, conn.SetDeadline(time.Now().Add(time.Minute)), nil)
	must(conn.Write(batch))
	must(io.ReadFull(conn, batch))
}

func discardBatches(l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		_, _ = io.CopyN(io.Discard, conn, batchBytes)
		conn.Close()
	}
}
