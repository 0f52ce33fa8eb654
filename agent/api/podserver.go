package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/api/internal/response"
)

// ServePods serves this host's pods until ctx ends. l is a TCP listener, on which it speaks TLS with config. It accepts only tokens, no
// certificates and no peers. It closes l.
func (s *Server) ServePods(ctx context.Context, l net.Listener, config *tls.Config) error {
	server := &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			response.Error(w, apierrors.NewUnauthorized("Unauthorized"))
		}),
		TLSConfig:         config.Clone(),
		ReadHeaderTimeout: 10 * time.Second,
	}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	if err := server.ServeTLS(l, "", ""); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("cannot serve the API for pods on %s: %w", l.Addr(), err)
	}
	return nil
}
