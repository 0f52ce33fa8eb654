package pod

import (
	"context"
	"crypto/tls"
	"net"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// checkGRPC calls grpc.health.v1.Health/Check. The probe passes if the service reports that it is serving.
func checkGRPC(ctx context.Context, g *corev1.GRPCAction, ip string, timeout time.Duration) (checkResult, error) {
	if ip == "" {
		return checkResult{}, errNoIP
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	// The connection is opened here, so that its failure is reported separately from a failure of the call.
	address := net.JoinHostPort(ip, strconv.Itoa(int(g.Port)))
	conn, err := dialer.DialContext(ctx, "tcp", address)
	switch {
	case err != nil && ctx.Err() != nil:
		return checkFailure("timeout: failed to connect service %q within %v: %v", address, timeout, err), nil
	case err != nil:
		return checkFailure("error: failed to connect service at %q: %v", address, err), nil
	}
	defer conn.Close()
	if ptr.Deref(g.Mode, "") == corev1.GRPCProbeModeTLS { // gRPC's own TLS refuses proxies that do not negotiate HTTP/2
		secure := tls.Client(conn, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
		if err := secure.HandshakeContext(ctx); err != nil {
			return checkFailure("error: failed to connect service at %q: %v", address, err), nil
		}
		conn = secure
	}
	client, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithUserAgent(probeAgent),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return conn, nil }),
		grpc.WithReadBufferSize(0), grpc.WithWriteBufferSize(0), grpc.WithMaxHeaderListSize(maxOutput))
	if err != nil {
		return checkResult{}, err
	}
	defer func() { _ = client.Close() }()
	request := &healthv1.HealthCheckRequest{Service: ptr.Deref(g.Service, "")}
	health, err := healthv1.NewHealthClient(client).Check(ctx, request, grpc.MaxCallRecvMsgSize(maxOutput))
	switch s := status.Convert(err); {
	case s.Code() == codes.DeadlineExceeded:
		return checkFailure("timeout: health rpc did not complete within %v", timeout), nil
	case s.Code() == codes.Unimplemented:
		return checkFailure("error: this server does not implement the grpc health protocol (grpc.health.v1.Health): %s", s.Message()), nil
	case err != nil:
		return checkFailure("error: health rpc probe failed: %v", err), nil
	case health.Status != healthv1.HealthCheckResponse_SERVING:
		return checkFailure("service unhealthy (responded with %q)", health.Status), nil
	}
	return checkResult{}, nil
}
