package api

import (
	"context"
	"net/http"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api/internal/response"
)

// Confirmations asks the hosts of the fleet whether they refuse certificates that this host has just withdrawn. Its methods wait for some
// seconds. They return the problems, which clients get as warnings; none if every host has confirmed and saved the change.
type Confirmations interface {
	ConfirmRevocation(ctx context.Context, r Revocation) []metav1.StatusCause
	ConfirmDeletion(ctx context.Context, node string) []metav1.StatusCause
}

func addCauseWarnings(w http.ResponseWriter, causes []metav1.StatusCause) {
	var warnings []string
	for _, c := range causes {
		warnings = append(warnings, c.Message)
	}
	response.Warn(w, warnings)
}
