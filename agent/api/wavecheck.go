package api

import (
	"net/http"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/wavecheck"
)

// serveWaveCheck runs ?query= for the available pods of a DaemonSet. If there is no such DaemonSet, Prometheus only validates the query.
func (s *Server) serveWaveCheck(w http.ResponseWriter, c *call) error {
	query := c.URL.Query().Get("query")
	if err := wavecheck.Validate(query); err != nil {
		return apierrors.NewBadRequest("invalid query: " + err.Error())
	}
	why, err := s.backend.Why(c.Context(), c.workloadName())
	if apierrors.IsNotFound(err) {
		why = &whyinfo.Why{}
	} else if err != nil {
		return err
	}
	var targets []wavecheck.Target
	for _, h := range why.Hosts {
		if h.State == reasons.Available && len(targets) < wavecheck.MaxHosts {
			targets = append(targets, wavecheck.Target{Host: h.Host, Namespace: why.Namespace, Pod: h.Pod})
		}
	}
	results, err := s.runQuery(c.Context(), query, targets)
	response.JSON(w, http.StatusOK, wavecheck.Summarize(time.Now(), results, err))
	return nil
}
