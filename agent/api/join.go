package api

import (
	"context"
	"log/slog"
	"net/http"

	"github.com/picketd/picket/agent/api/internal/response"
)

// Joins lets hosts join the fleet with a token.
type Joins interface {
	// ServeJoin serves a host that has no certificate. It authenticates the host, limits the rate and writes the audit log by itself.
	ServeJoin(w http.ResponseWriter, r *http.Request, audit *slog.Logger)
	// JoinInfo returns what a new token must contain, for encoding as JSON. None of it is secret.
	JoinInfo(ctx context.Context) (any, error)
}

func (s *Server) serveJoin(w http.ResponseWriter, c *call) error {
	s.joins.ServeJoin(w, c.Request, s.audit)
	return nil
}

func (s *Server) serveReturn(w http.ResponseWriter, c *call) error {
	s.returns(w, c.Request)
	return nil
}

func (s *Server) serveJoinInfo(w http.ResponseWriter, c *call) error {
	info, err := s.joins.JoinInfo(c.Context())
	if err == nil {
		response.JSON(w, http.StatusOK, info)
	}
	return err
}
