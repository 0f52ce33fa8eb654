package pod

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	corev1 "k8s.io/api/core/v1"
)

// serveGRPC serves on 127.0.0.1 until the test ends.
func serveGRPC(t *testing.T, server *grpc.Server) (port int32) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() { ended <- server.Serve(listener) }()
	t.Cleanup(func() {
		server.Stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return int32(listener.Addr().(*net.TCPAddr).Port)
}

func TestGRPCProbe(t *testing.T) {
	states := health.NewServer()
	states.SetServingStatus("up", healthv1.HealthCheckResponse_SERVING)
	states.SetServingStatus("down", healthv1.HealthCheckResponse_NOT_SERVING)
	states.SetServingStatus("odd", 17)
	server := grpc.NewServer()
	healthv1.RegisterHealthServer(server, states)
	port := serveGRPC(t, server)
	name := func(s string) *string { return &s }
	for what, test := range map[string]struct {
		service *string
		want    checkResult
	}{
		"the server":         {nil, checkResult{}},
		"no name":            {name(""), checkResult{}},
		"serving":            {name("up"), checkResult{}},
		"not serving":        {name("down"), checkResult{failed: true, output: `service unhealthy (responded with "NOT_SERVING")`}},
		"a state of its own": {name("odd"), checkResult{failed: true, output: `service unhealthy (responded with "17")`}},
		"unknown":            {name("nobody's"), checkResult{failed: true, output: "error: health rpc probe failed: rpc error: code = NotFound desc = unknown service"}},
	} {
		t.Run(what, func(t *testing.T) {
			got, err := askHere(t, corev1.ProbeHandler{GRPC: &corev1.GRPCAction{Port: port, Service: test.service}}, patience)
			checkAnswer(t, got, err, test.want)
		})
	}
}

// With mode TLS the server may have any certificate.
func TestGRPCProbeWithTLS(t *testing.T) {
	certificate := httptest.NewTLSServer(nil)
	defer certificate.Close()
	server := grpc.NewServer(grpc.Creds(credentials.NewTLS(&tls.Config{Certificates: certificate.TLS.Certificates})))
	healthv1.RegisterHealthServer(server, health.NewServer())
	port, mode := serveGRPC(t, server), corev1.GRPCProbeModeTLS
	got, err := askHere(t, corev1.ProbeHandler{GRPC: &corev1.GRPCAction{Port: port, Mode: &mode}}, 5)
	checkAnswer(t, got, err, checkResult{})
	plain := serveGRPC(t, grpc.NewServer())
	got, err = askHere(t, corev1.ProbeHandler{GRPC: &corev1.GRPCAction{Port: plain, Mode: &mode}}, 5)
	checkAnswer(t, got, err, checkResult{failed: true, output: "error: failed to connect service at "})
}

// A proxy such as stunnel terminates TLS without negotiating HTTP/2.
func TestGRPCProbeWithoutALPN(t *testing.T) {
	certificate := httptest.NewTLSServer(nil)
	defer certificate.Close()
	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: certificate.TLS.Certificates})
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	defer server.Stop()
	healthv1.RegisterHealthServer(server, health.NewServer())
	go func() { _ = server.Serve(listener) }()
	action := corev1.GRPCAction{Port: int32(listener.Addr().(*net.TCPAddr).Port), Mode: new(corev1.GRPCProbeModeTLS)}
	got, err := askHere(t, corev1.ProbeHandler{GRPC: &action}, patience)
	checkAnswer(t, got, err, checkResult{})
}

// serveHTTP2 serves HTTP/2 without TLS until the test ends.
func serveHTTP2(t *testing.T, handler http.Handler) (port int32) {
	t.Helper()
	server := httptest.NewUnstartedServer(handler)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	return int32(portOf(t, server.URL))
}

func TestGRPCProbeOfOthers(t *testing.T) {
	plain := httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()
	h2 := serveHTTP2(t, http.NotFoundHandler())
	error13 := serveHTTP2(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Grpc-Status", "13")
		w.Header().Set("Grpc-Message", "100%25 l%C3%A4ngst aus")
	}))
	empty := serveHTTP2(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Grpc-Status", "0")
	}))
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	for what, test := range map[string]struct {
		port    int32
		timeout int32
		want    string
	}{
		"gRPC without health": {serveGRPC(t, grpc.NewServer()), patience, "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): unknown service grpc.health.v1.Health"},
		"HTTP/1":              {int32(portOf(t, plain.URL)), patience, "error: health rpc probe failed: "},
		"HTTP/2":              {h2, patience, "(grpc.health.v1.Health): unexpected HTTP status code received from server: 404"},
		"an error":            {error13, patience, "error: health rpc probe failed: rpc error: code = Internal desc = 100% längst aus"},
		"no message":          {empty, patience, "error: health rpc probe failed: rpc error: code = Internal desc = cardinality violation"},
		"silent":              {int32(silent.Addr().(*net.TCPAddr).Port), 1, "timeout: health rpc did not complete within 1s"},
		"nobody":              {1, patience, "connect: connection refused"},
	} {
		t.Run(what, func(t *testing.T) {
			got, err := askHere(t, corev1.ProbeHandler{GRPC: &corev1.GRPCAction{Port: test.port}}, test.timeout)
			checkAnswer(t, got, err, checkResult{failed: true, output: test.want})
		})
	}
}
