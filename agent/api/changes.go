package api

import (
	"net/http"
	"slices"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// serveChanges compares the contents of the ConfigMaps in the revisions ?from= and ?to= of a DaemonSet.
func (s *Server) serveChanges(w http.ResponseWriter, c *call) error {
	release, err := s.slots.acquire(w, c)
	if err != nil {
		return err
	}
	defer release()
	name, daemonSets := c.workloadName(), appsv1.Resource("daemonsets")
	ds, exists := s.cache.Get(daemonSets, name.Namespace, name.Name)
	if !exists {
		return apierrors.NewNotFound(daemonSets, name.Name)
	}
	from, err := s.revisionInQuery(c, ds, "from")
	if err != nil {
		return err
	}
	to, err := s.revisionInQuery(c, ds, "to")
	if err != nil {
		return err
	}
	response.JSON(w, http.StatusOK, revisionmeta.ChangeList{Changes: s.changes(ds.(*appsv1.DaemonSet), from, to)})
	return nil
}

// revisionInQuery returns the revision of a DaemonSet whose number is the value of a parameter.
func (s *Server) revisionInQuery(c *call, ds cache.Object, parameter string) (*appsv1.ControllerRevision, error) {
	number := c.URL.Query().Get(parameter)
	list := s.cache.List(appsv1.Resource("controllerrevisions"), ds.GetNamespace(), nil, nil)
	i := slices.IndexFunc(list, func(o cache.Object) bool {
		return metav1.IsControlledBy(o, ds) && strconv.FormatInt(o.(*appsv1.ControllerRevision).Revision, 10) == number
	})
	if i < 0 {
		return nil, apierrors.NewBadRequest(parameter + "=" + strconv.Quote(number) + " is not a revision of the DaemonSet: list them with picket rollout history")
	}
	return list[i].(*appsv1.ControllerRevision), nil
}
