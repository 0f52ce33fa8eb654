package api

import (
	"context"
	"encoding/json"
	"net/http"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/internal/join"
)

// Joiner takes this host into a fleet. Its errors are messages for the user.
type Joiner interface {
	Membership(ctx context.Context) (join.Membership, error)
	// Enter leaves the host unchanged if it returns an error.
	Enter(ctx context.Context, r join.MembershipRequest) (join.Membership, error)
}

const joinOnHost = "picket init and picket join must run on the host itself and use its unix socket"

func (s *Server) serveMembership(w http.ResponseWriter, c *call) error {
	m, err := s.joiner.Membership(c.Context())
	return sendMembership(w, m, err)
}

// enterFleet serves picket init and picket join.
func (s *Server) enterFleet(w http.ResponseWriter, c *call) error {
	request, err := c.membershipRequest(w)
	if err != nil {
		return err
	}
	m, err := s.joiner.Enter(c.Context(), request)
	return sendMembership(w, m, err)
}

// sendMembership responds with the result of a Joiner.
func sendMembership(w http.ResponseWriter, m join.Membership, err error) error {
	if err != nil {
		return response.Errorf(http.StatusConflict, metav1.StatusReasonConflict, "%v", err)
	}
	response.JSON(w, http.StatusOK, m)
	return nil
}

func (c *call) membershipRequest(w http.ResponseWriter) (request join.MembershipRequest, err error) {
	if err := c.refuseDryRun(); err != nil {
		return request, err
	}
	body, err := c.readBody(w)
	if err == nil && json.Unmarshal(body, &request) != nil { // the error might quote a secret
		err = apierrors.NewBadRequest("the request body is not a valid request to join a fleet")
	}
	return request, err
}
