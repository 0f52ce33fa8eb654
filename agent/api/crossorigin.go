package api

import (
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/api/internal/stream"
)

var sameOrigin = http.NewCrossOriginProtection()

// checkCrossOrigin refuses cross-origin browser requests, which could otherwise use the client certificate installed in the browser. Web
// pages cannot set User-Agent and X-Forwarded-For, which identify other programs and proxies. A proxy is expected to check origins itself.
// `kubectl proxy` does not, so a request through a local proxy must come from a local origin.
func checkCrossOrigin(r *http.Request) error {
	through := r.Header.Get("X-Forwarded-For")
	if !strings.HasPrefix(r.UserAgent(), "Mozilla/") || (through != "" && (!areLoopbackHosts(strings.Split(through, ",")...) || hasLocalOrigin(r))) {
		return nil
	}
	asked := r
	if stream.IsWebSocket(r) { // a WebSocket handshake is a GET, but lets the page read and send data
		asked = r.Clone(r.Context())
		asked.Method = http.MethodPost
	}
	if err := sameOrigin.Check(asked); err != nil {
		return apierrors.NewForbidden(schema.GroupResource{Resource: r.URL.Path}, "", err)
	}
	return nil
}

func hasLocalOrigin(r *http.Request) bool {
	origin, err := url.Parse(r.Header.Get("Origin"))
	return err == nil && areLoopbackHosts(origin.Hostname())
}

func areLoopbackHosts(hosts ...string) bool {
	return !slices.ContainsFunc(hosts, func(host string) bool {
		ip := net.ParseIP(strings.TrimSpace(host))
		return host != "localhost" && (ip == nil || !ip.IsLoopback())
	})
}
