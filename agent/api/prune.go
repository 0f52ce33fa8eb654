package api

import (
	"context"
	"net/http"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/internal/prune"
)

// Pruner deletes the objects that no manifest file defines any more.
type Pruner interface {
	// Prune returns what it has deleted, or would delete. A result with blockers is not an error.
	Prune(ctx context.Context, r prune.Request) (prune.Result, error)
}

// servePrune answers a GET with a dry run, and prunes on a POST.
func (s *Server) servePrune(w http.ResponseWriter, c *call) error {
	if c.Method == http.MethodPost {
		if _, err := c.createOptions(); err != nil {
			return err
		}
	}
	release, err := acquireSlot(s.slots.inFlight, c)
	if err != nil {
		return err
	}
	defer release()
	query := c.URL.Query()
	result, err := s.pruner.Prune(c.Context(), prune.Request{
		DryRun: c.Method == http.MethodGet || c.dryRun, User: c.user.realUser().name,
		AllowEmpty: query.Get(prune.ParamAllowEmpty) == "true", Rescan: c.Method == http.MethodPost || query.Get(prune.ParamRescan) == "true",
	})
	if err != nil {
		return err
	}
	response.JSON(w, http.StatusOK, result)
	return nil
}
