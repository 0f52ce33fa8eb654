package api_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/websocket"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/portforward"
	clientspdy "k8s.io/client-go/transport/spdy"
	"k8s.io/streaming/pkg/httpstream"

	"github.com/picketd/picket/agent/api/apitest"
)

// portDialer opens port-forwards to web-2 through host-01, as kubectl does.
func portDialer(t *testing.T, f *apitest.Fleet, webSocket bool) httpstream.Dialer {
	t.Helper()
	h := f.Host("host-01")
	config := h.Config(t, "alice", apitest.Admins)
	u, err := url.Parse(h.URL + "/api/v1/namespaces/default/pods/web-2/portforward")
	if err != nil {
		t.Fatal(err)
	}
	if webSocket {
		dialer, err := portforward.NewSPDYOverWebsocketDialerForStreaming(u, config)
		if err != nil {
			t.Fatal(err)
		}
		return dialer
	}
	transport, upgrader, err := clientspdy.RoundTripperFor(config)
	if err != nil {
		t.Fatal(err)
	}
	return clientspdy.NewDialerForStreaming(upgrader, &http.Client{Transport: transport}, http.MethodPost, u)
}

func overBoth(t *testing.T, test func(t *testing.T, webSocket bool)) {
	t.Run("WebSocket", func(t *testing.T) { test(t, true) })
	t.Run("SPDY", func(t *testing.T) { test(t, false) })
}

func TestPortForwardToAnotherHost(t *testing.T) {
	f := startFleet(t)
	echo := echoes(t)
	f.Host("host-02").Backend.OnDial = func(ctx context.Context, pod *corev1.Pod, port uint16) (net.Conn, error) {
		if pod.Name != "web-2" || port != 8080 {
			return nil, fmt.Errorf("%s:%d is asked for", pod.Name, port)
		}
		return new(net.Dialer).DialContext(ctx, "tcp", echo.Addr().String())
	}
	overBoth(t, func(t *testing.T, webSocket bool) {
		stop, ready := make(chan struct{}), make(chan struct{})
		forwarder, err := portforward.NewForStreaming(portDialer(t, f, webSocket), []string{"0:8080"}, stop, ready, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() { ended <- forwarder.ForwardPorts() }()
		select {
		case <-ready:
		case err := <-ended:
			t.Fatal(err)
		}
		ports, err := forwarder.GetPorts()
		if err != nil {
			t.Fatal(err)
		}
		var clients errgroup.Group
		for range 10 {
			clients.Go(func() error { return echoed(fmt.Sprintf("127.0.0.1:%d", ports[0].Local)) })
		}
		if err := clients.Wait(); err != nil {
			t.Error(err)
		}
		close(stop)
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// echoed sends much, ends its half of the connection, and wants all of it back.
func echoed(address string) error {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	sent := make([]byte, 1<<20)
	if _, err := rand.Read(sent); err != nil {
		return err
	}
	go func() {
		_, _ = conn.Write(sent)
		_ = conn.(*net.TCPConn).CloseWrite()
	}()
	got, err := io.ReadAll(conn)
	if err == nil && !bytes.Equal(got, sent) {
		err = fmt.Errorf("of %d bytes %d came back, or others", len(sent), len(got))
	}
	return err
}

// Why there is no connection is told on the stream that kubectl prints.
func TestPortForwardToNothing(t *testing.T) {
	f := startFleet(t)
	f.Host("host-02").Backend.OnDial = func(context.Context, *corev1.Pod, uint16) (net.Conn, error) {
		return nil, errors.New("nothing listens there")
	}
	overBoth(t, func(t *testing.T, webSocket bool) {
		for port, want := range map[string]string{"80": "nothing listens there", "0": `"0" is not a valid port`, "http": `"http" is not a valid port`, "65536": `"65536" is not a valid port`} {
			conn, _, err := portDialer(t, f, webSocket).Dial(portforward.PortForwardProtocolV1Name)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			open := func(kind string) httpstream.Stream {
				stream, err := conn.CreateStream(http.Header{"Streamtype": {kind}, "Port": {port}, "Requestid": {"1"}})
				if err != nil {
					t.Fatal(err)
				}
				return stream
			}
			trouble := open("error")
			open("data")
			if got, err := io.ReadAll(trouble); err != nil || string(got) != want {
				t.Errorf("port %s: %q %v, want %q", port, got, err, want)
			}
		}
	})
}

// A connection that the client gives up is given up in the pod, while the port-forward goes on.
func TestAbandonedConnectionOfAPortForward(t *testing.T) {
	f := startFleet(t)
	ended := make(chan struct{})
	f.Host("host-02").Backend.OnDial = func(context.Context, *corev1.Pod, uint16) (net.Conn, error) {
		pod, here := net.Pipe()
		go func() {
			defer close(ended)
			for {
				if _, err := pod.Write([]byte("more and more")); err != nil {
					return
				}
			}
		}()
		return here, nil
	}
	conn, _, err := portDialer(t, f, true).Dial(portforward.PortForwardProtocolV1Name)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for _, kind := range []string{"error", "data"} {
		stream, err := conn.CreateStream(http.Header{"Streamtype": {kind}, "Port": {"80"}, "Requestid": {"1"}})
		if err != nil {
			t.Fatal(err)
		}
		if kind == "data" {
			if _, err := stream.Read(make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
			if err := stream.Reset(); err != nil {
				t.Fatal(err)
			}
		}
	}
	select {
	case <-ended:
	case <-time.After(20 * time.Second):
		t.Fatal("the pod goes on sending")
	}
}

// Clients in other languages than Go name their ports beforehand, and have two channels of a WebSocket for each.
func TestPortForwardOverChannels(t *testing.T) {
	f := startFleet(t)
	echo := echoes(t)
	f.Host("host-02").Backend.OnDial = func(ctx context.Context, _ *corev1.Pod, port uint16) (net.Conn, error) {
		if port != 8080 {
			return nil, errors.New("nothing listens there")
		}
		return new(net.Dialer).DialContext(ctx, "tcp", echo.Addr().String())
	}
	h := f.Host("host-01")
	address := "wss" + strings.TrimPrefix(h.URL, "https") + "/api/v1/namespaces/default/pods/web-2/portforward?ports="
	dial := func(ports string) (*websocket.Conn, error) {
		config, err := websocket.NewConfig(address+ports, h.URL)
		if err != nil {
			t.Fatal(err)
		}
		config.Protocol = []string{"v4.channel.k8s.io"}
		if config.TlsConfig, err = rest.TLSConfigFor(h.Config(t, "alice", apitest.Admins)); err != nil {
			t.Fatal(err)
		}
		return config.DialContext(t.Context())
	}
	for _, ports := range []string{"", "0", "80,", "web", "65536", strings.Repeat("80,", 127) + "80"} {
		if conn, err := dial(ports); err == nil {
			t.Errorf("%s is taken for ports", ports)
			_ = conn.Close()
		}
	}
	conn, err := dial("8080,9")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := websocket.Message.Send(conn, []byte("\x00hello")); err != nil {
		t.Fatal(err)
	}
	heard := map[byte]string{}
	for heard[0] != "\x90\x1fhello" || !strings.HasSuffix(heard[3], "nothing listens there") {
		var frame []byte
		if err := websocket.Message.Receive(conn, &frame); err != nil {
			t.Fatalf("%v after %q", err, heard)
		}
		if len(frame) > 0 {
			heard[frame[0]] += string(frame[1:])
		}
	}
}
