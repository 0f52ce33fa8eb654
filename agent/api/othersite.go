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

// checkCrossOrigin refuses requests that a browser sends for a page of another site. Such a page could otherwise act with the certificate that its
// reader has in the browser. Pages cannot set the two headers that programs and proxies are known by. A proxy lets its own pages in, and has to
// keep others out; `kubectl proxy` does not, so what comes through a proxy on the reader's machine has to be from a page of that machine.
func checkCrossOrigin(r *http.Request) error {
	through := r.Header.Get("X-Forwarded-For")
	if !strings.HasPrefix(r.UserAgent(), "Mozilla/") || through != "" && (!areLoopbackHosts(strings.Split(through, ",")...) || hasLocalOrigin(r)) {
		return nil
	}
	asked := r
	if stream.IsWebSocket(r) { // it is a GET, but the page may read the answers, and send more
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

// areLoopbackHosts reports whether all hosts are the machine itself.
func areLoopbackHosts(hosts ...string) bool {
	return !slices.ContainsFunc(hosts, func(host string) bool {
		ip := net.ParseIP(strings.TrimSpace(host))
		return host != "localhost" && (ip == nil || !ip.IsLoopback())
	})
}
