package api

import (
	"encoding/json"
	"net/http"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/internal/manifest/losses"
)

const resetOnHost = "a host can be reset only through its own unix socket: run picket reset on that host"

func sendResult(w http.ResponseWriter, result any, err error) error {
	if err == nil {
		response.JSON(w, http.StatusOK, result)
	}
	return err
}

// refuseDryRun is for writes that would otherwise ignore the parameter.
func (c *call) refuseDryRun() error {
	if c.URL.Query().Has("dryRun") {
		return apierrors.NewBadRequest("dryRun is not supported for this request")
	}
	return nil
}

func (s *Server) listSnapshots(w http.ResponseWriter, _ *call) error {
	list, err := s.recovery.Snapshots()
	return sendResult(w, list, err)
}

func (s *Server) serveSnapshot(w http.ResponseWriter, c *call) error {
	release, err := s.slots.acquire(w, c)
	if err != nil {
		return err
	}
	defer release()
	file, err := s.recovery.ReadSnapshot(c.PathValue("name"))
	if err != nil {
		return err
	}
	return sendBackup(w, file)
}

func (s *Server) serveSurvey(w http.ResponseWriter, c *call) error {
	survey, err := s.recovery.Survey(c.Context())
	return sendResult(w, survey, err)
}

func (s *Server) recoverLosses(w http.ResponseWriter, c *call) error {
	if err := c.refuseDryRun(); err != nil {
		return err
	}
	body, err := c.readBody(w)
	if err != nil {
		return err
	}
	request := losses.Request{Author: c.user.realUser().name}
	if err := json.Unmarshal(body, &request); err != nil {
		return apierrors.NewBadRequest("the request body is not a request to recover objects: " + err.Error())
	}
	survey, err := s.recovery.Recover(c.Context(), request)
	return sendResult(w, survey, err)
}

func (s *Server) resetHost(w http.ResponseWriter, c *call) error {
	if err := c.refuseDryRun(); err != nil {
		return err
	}
	if err := s.reset(); err != nil {
		return apierrors.NewBadRequest(err.Error())
	}
	return sendResult(w, struct{}{}, nil)
}
