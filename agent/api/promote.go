package api

import (
	"context"
	"fmt"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
)

// Promoter lets updates in waves go on.
type Promoter interface {
	// Promote ends the open wave of a DaemonSet's update. It returns a sentence that says what was done.
	Promote(ctx context.Context, name types.NamespacedName, p Promotion, author string) (string, error)
}

// Promotion says what a Promoter does.
type Promotion struct {
	All        bool  // end all waves
	Generation int64 // refuse if the DaemonSet has another one; 0 accepts any
}

// NewOtherGeneration returns the error for a Promotion.Generation that the object does not have. Its cause tells it from other conflicts.
func NewOtherGeneration(resource schema.GroupResource, name string, is, wanted int64) error {
	err := apierrors.NewConflict(resource, name, fmt.Errorf("it has generation %d now, not %d: it was changed since", is, wanted))
	err.ErrStatus.Details.Causes = []metav1.StatusCause{{Type: metav1.CauseTypeFieldValueInvalid, Field: "metadata.generation", Message: strconv.FormatInt(is, 10)}}
	return err
}

// promoteAction is the action of /apis/picket.io/v1/namespaces/NAMESPACE/daemonsets/NAME/promote. Its parameters are those of a Promotion:
// ?all=true&generation=7.
func (s *Server) promoteAction(c *call, name types.NamespacedName) *action {
	return &action{role: operator, run: func(ctx context.Context, author string) (string, error) {
		if err := s.hosts.checkDoor(appsv1.Resource("daemonsets"), name.Name); err != nil {
			return "", err
		}
		query := c.URL.Query()
		p := Promotion{All: query.Get("all") == "true"}
		if generation := query.Get("generation"); generation != "" {
			var err error
			if p.Generation, err = strconv.ParseInt(generation, 10, 64); err != nil || p.Generation < 1 {
				return "", apierrors.NewBadRequest(fmt.Sprintf("generation=%s: it has to be a metadata.generation, from 1", generation))
			}
		}
		return s.promoter.Promote(ctx, name, p, author)
	}}
}
