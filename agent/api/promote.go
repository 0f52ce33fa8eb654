package api

import (
	"context"
	"fmt"
	"net/http"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
)

// Promoter advances rollouts that use waves.
type Promoter interface {
	// Promote completes the current wave of a DaemonSet's rollout. It returns a message for the user.
	Promote(ctx context.Context, name types.NamespacedName, p Promotion, author string) (string, error)
}

// Promotion holds the options of Promote.
type Promotion struct {
	All        bool  // complete all waves
	Generation int64 // precondition on the DaemonSet's generation; 0 accepts any
	Job        bool  // the name is that of a Job, not of a DaemonSet
}

// NewOtherGeneration returns the error for a failed Promotion.Generation precondition. Its cause distinguishes it from other conflicts.
func NewOtherGeneration(resource schema.GroupResource, name string, is, wanted int64) error {
	kind := "DaemonSet"
	if resource == batchv1.Resource("jobs") {
		kind = "Job"
	}
	err := apierrors.NewConflict(resource, name, fmt.Errorf("the %s has changed: its generation is now %d, not %d", kind, is, wanted))
	err.ErrStatus.Details.Causes = []metav1.StatusCause{{Type: metav1.CauseTypeFieldValueInvalid, Field: "metadata.generation", Message: strconv.FormatInt(is, 10)}}
	return err
}

func (s *Server) promoteDaemonSet(w http.ResponseWriter, c *call) error {
	return s.runAction(w, c, s.promoteAction(c, false))
}

func (s *Server) promoteJob(w http.ResponseWriter, c *call) error {
	return s.runAction(w, c, s.promoteAction(c, true))
}

// promoteAction returns the promotion that a request asks for. The query has the options: ?all=true&generation=7.
func (s *Server) promoteAction(c *call, isJob bool) *action {
	name, resource := c.workloadName(), appsv1.Resource("daemonsets")
	if isJob {
		resource = batchv1.Resource("jobs")
	}
	query := c.URL.Query()
	p := Promotion{All: query.Get("all") == "true", Job: isJob}
	if p.All {
		c.audited = []any{"waves", "all"}
	}
	return &action{run: func(ctx context.Context, author string) (string, error) {
		if err := s.hosts.checkDoor(c, resource, name.Name); err != nil {
			return "", err
		}
		if generation := query.Get("generation"); generation != "" {
			var err error
			p.Generation, err = strconv.ParseInt(generation, 10, 64)
			if err != nil || p.Generation < 1 {
				return "", apierrors.NewBadRequest(fmt.Sprintf("invalid generation=%s: must be a metadata.generation (1 or greater)", generation))
			}
		}
		return s.promoter.Promote(ctx, name, p, author)
	}}
}
