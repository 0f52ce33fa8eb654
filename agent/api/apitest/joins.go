package apitest

import (
	"context"
	"log/slog"
	"net/http"
)

// Joins implements api.Joins. It admits no host.
type Joins struct{ Info any }

// ServeJoin refuses every request as malformed.
func (Joins) ServeJoin(w http.ResponseWriter, _ *http.Request, _ *slog.Logger) {
	w.WriteHeader(http.StatusBadRequest)
}

// JoinInfo returns Info.
func (j Joins) JoinInfo(context.Context) (any, error) { return j.Info, nil }
