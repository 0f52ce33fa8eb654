package api

import (
	"fmt"
	"net/http"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/daemonset"
)

// whyVersion is the apiVersion of a daemonset.Why. A Why is not a stored object, so discovery does not list it.
const whyVersion = "picket.io/v1"

// The last segments of the paths below a DaemonSet or a Job.
const (
	partWhy     = "why"
	partPromote = "promote"

	pathPromotion    = "/apis/" + whyVersion + "/namespaces/*/daemonsets/*/" + partPromote
	pathJobPromotion = "/apis/" + whyVersion + "/namespaces/*/jobs/*/" + partPromote
)

// parseRolloutPath parses /apis/picket.io/v1/namespaces/NAMESPACE/daemonsets/NAME/PART. part is "" for other paths.
func parseRolloutPath(path string) (name types.NamespacedName, part string) {
	return parseWorkloadPath(path, "daemonsets")
}

// parseJobPath is parseRolloutPath for a Job.
func parseJobPath(path string) (name types.NamespacedName, part string) {
	return parseWorkloadPath(path, "jobs")
}

func parseWorkloadPath(path, resource string) (name types.NamespacedName, part string) {
	rest, ok := strings.CutPrefix(path, "/apis/"+whyVersion+"/namespaces/")
	parts := strings.Split(rest, "/")
	if !ok || len(parts) != 4 || parts[0] == "" || parts[1] != resource || parts[2] == "" || parts[3] != partWhy && parts[3] != partPromote {
		return name, ""
	}
	return types.NamespacedName{Namespace: parts[0], Name: parts[2]}, parts[3]
}

// serveWhy explains the state of a DaemonSet's rollout.
func (s *Server) serveWhy(w http.ResponseWriter, c *call, name types.NamespacedName) error {
	if c.Method != http.MethodGet {
		return response.ErrMethodNotAllowed(w, c.Request, http.MethodGet)
	}
	release, err := s.slots.acquire(w, c)
	if err != nil {
		return err
	}
	defer release()
	why, err := s.backend.Why(c.Context(), name)
	if err != nil {
		return err
	}
	if c.URL.Query().Get("omit") == "well" {
		why.OmitWell()
	}
	why.TypeMeta = metav1.TypeMeta{APIVersion: whyVersion, Kind: "Why"}
	response.JSON(w, http.StatusOK, why)
	return nil
}

// serveJobPath promotes a Job, or reports its state on each of its hosts.
func (s *Server) serveJobPath(w http.ResponseWriter, c *call, name types.NamespacedName, part string) error {
	switch {
	case part == partPromote && s.promoter != nil:
		return s.runAction(w, c, s.promoteAction(c, name, true))
	case part != partWhy || s.jobReport == nil:
		return response.ErrNoSuchPath()
	case c.Method != http.MethodGet:
		return response.ErrMethodNotAllowed(w, c.Request, http.MethodGet)
	}
	release, err := s.slots.acquire(w, c)
	if err != nil {
		return err
	}
	defer release()
	report, err := s.jobReport(c.Context(), name)
	if err != nil {
		return err
	}
	response.JSON(w, http.StatusOK, report)
	return nil
}

// rolloutWarnings returns why the rollout of a watched DaemonSet is paused, held or blocked. `kubectl rollout status` does not know these
// states, but prints warnings.
func (o *objectReader) rolloutWarnings(sel selection) []string {
	if sel.resource.Kind != "DaemonSet" || sel.name == "" || sel.namespace == "" {
		return nil
	}
	obj, ok := o.cache.Get(sel.resource.GroupResource(), sel.namespace, sel.name)
	if !ok {
		return nil
	}
	for _, c := range obj.(*appsv1.DaemonSet).Status.Conditions {
		switch {
		case c.Type == daemonset.ConditionProgressing && c.Reason == "RolloutPaused":
			return []string{fmt.Sprintf("the rollout of daemon set %q is paused, %s. To continue, run: picket rollout resume ds/%s", sel.name, c.Message, sel.name)}
		case c.Type == daemonset.ConditionBlocked && c.Status == corev1.ConditionTrue && c.Reason == daemonset.BlockedByWave:
			return []string{fmt.Sprintf("the rollout of daemon set %q is held: %s", sel.name, c.Message)}
		case c.Type == daemonset.ConditionBlocked && c.Status == corev1.ConditionTrue:
			return []string{fmt.Sprintf("the rollout of daemon set %q is blocked: %s", sel.name, c.Message)}
		}
	}
	return nil
}
