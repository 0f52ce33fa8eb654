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

// pruneHandler serves prune.Path.
type pruneHandler struct {
	pruner Pruner
	slots  requestSlots
}

// serve answers a GET with a dry run, which every viewer may request, and prunes on a POST.
func (h pruneHandler) serve(w http.ResponseWriter, c *call) error {
	switch {
	case c.Method == http.MethodGet:
	case c.Method != http.MethodPost:
		return response.ErrMethodNotAllowed(w, c.Request, "GET, POST")
	case c.user.role < admin:
		return c.errForbiddenPath(admin)
	default:
		if _, err := c.createOptions(); err != nil {
			return err
		}
	}
	release, err := acquireSlot(h.slots.inFlight, c)
	if err != nil {
		return err
	}
	defer release()
	query := c.URL.Query()
	result, err := h.pruner.Prune(c.Context(), prune.Request{
		DryRun: c.Method == http.MethodGet || c.dryRun, User: c.user.realUser().name,
		AllowEmpty: query.Get(prune.ParamAllowEmpty) == "true", Rescan: c.Method == http.MethodPost || query.Get(prune.ParamRescan) == "true",
	})
	if err != nil {
		return err
	}
	response.JSON(w, http.StatusOK, result)
	return nil
}
