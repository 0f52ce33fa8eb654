package api

import (
	"cmp"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/internal/protocol/route"
)

// removalTimeout bounds the time that another host may take to remove its images.
const removalTimeout = 10 * time.Minute

// serveImageRemoval removes images from this host, or from the host that the query selects.
func (s *Server) serveImageRemoval(w http.ResponseWriter, c *call) error {
	if _, err := c.createOptions(); err != nil {
		return err
	}
	query := c.URL.Query()
	refs, host := query["image"], cmp.Or(query.Get("host"), s.node)
	allUnused, hasRefs := query.Get("unused") == "true", len(refs) > 0
	if allUnused == hasRefs {
		return apierrors.NewBadRequest("either the query parameter image or unused=true is required")
	}
	release, err := acquireSlot(s.slots.longRunning, c)
	if err != nil {
		return err
	}
	defer release()
	setDeadlines(w, time.Time{}, time.Time{})
	defer s.certificates.cancelOnWithdrawal(c)()
	if host != s.node {
		return s.forwardImageRemoval(w, c, host, query)
	}
	done, err := s.removeImages(c.Context(), refs, c.dryRun, c.user.realUser().name)
	if err != nil {
		return apierrors.NewBadRequest(strings.Join(append(done, s.node+": "+err.Error()), "\n"))
	}
	response.JSON(w, http.StatusOK, successStatus(http.StatusOK, strings.Join(done, "\n"), nil))
	return nil
}

func (s *Server) forwardImageRemoval(w http.ResponseWriter, c *call, host string, query url.Values) error {
	if _, ok := s.cache.Get(corev1.Resource("nodes"), "", host); !ok {
		return apierrors.NewBadRequest("the fleet has no host " + host + " (see picket get nodes)")
	}
	answer, err := s.hosts.do(c, host, hostRequest{method: http.MethodPost, path: route.ImagesRemove, query: query, timeout: removalTimeout})
	if err == nil {
		response.JSON(w, http.StatusOK, json.RawMessage(answer))
	}
	return err
}
