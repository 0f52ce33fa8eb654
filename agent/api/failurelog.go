package api

import (
	"io"
	"net/http"
	"strconv"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/api/internal/response"
)

// serveFailureLog sends the last lines of the log of a revision's failed pod. Only the pod's host has them.
func (s *Server) serveFailureLog(w http.ResponseWriter, c *call) error {
	revision, err := strconv.ParseInt(c.PathValue("revision"), 10, 64)
	if err != nil {
		return apierrors.NewBadRequest("the revision must be a number, as in picket rollout history")
	}
	release, err := s.slots.acquire(w, c)
	if err != nil {
		return err
	}
	defer release()
	if node := c.PathValue("node"); node != s.node {
		return s.nodes.forwardToNode(w, c, node)
	}
	text, err := s.failureLog(c.Context(), c.workloadName(), revision)
	if err != nil {
		return err
	}
	response.Start(w, http.StatusOK, "text/plain")
	_, _ = io.WriteString(w, text) // the client may be gone
	return nil
}
