package api

import (
	"context"
	"net/http"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api/internal/response"
)

// Confirmations asks the other hosts whether they reject a certificate that this host has just revoked. Its methods block for a few
// seconds. They return the problems, which clients receive as warnings, or nothing if every host has confirmed and saved the change.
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
