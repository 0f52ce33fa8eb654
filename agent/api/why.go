package api

import (
	"context"
	"fmt"
	"net/http"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/spec/statusof"
)

// workloadName returns the DaemonSet or Job in the path of one of ownRoutes.
func (c *call) workloadName() types.NamespacedName {
	return types.NamespacedName{Namespace: c.PathValue("namespace"), Name: c.PathValue("name")}
}

// serveWhy explains the state of a DaemonSet's rollout.
func (s *Server) serveWhy(w http.ResponseWriter, c *call) error {
	release, err := s.slots.acquire(w, c)
	if err != nil {
		return err
	}
	defer release()
	why, err := s.backend.Why(c.Context(), c.workloadName())
	if err != nil {
		return err
	}
	if c.URL.Query().Get("omit") == "well" {
		why.OmitWell()
	}
	why.TypeMeta = metav1.TypeMeta{APIVersion: route.APIVersion, Kind: "Why"}
	response.JSON(w, http.StatusOK, why)
	return nil
}

// serveJobReport reports the state of a Job on each of its hosts.
func (s *Server) serveJobReport(w http.ResponseWriter, c *call) error {
	release, err := s.slots.acquire(w, c)
	if err != nil {
		return err
	}
	defer release()
	report, err := s.jobReport(c.Context(), c.workloadName())
	if err != nil {
		return err
	}
	response.JSON(w, http.StatusOK, report)
	return nil
}

// troubledHosts returns the hosts on which a DaemonSet or a Job has a problem. It returns none for other kinds, or if the object is unknown.
func (s *Server) troubledHosts(ctx context.Context, kind string, name types.NamespacedName) (hosts []string) {
	switch {
	case kind == "DaemonSet":
		if why, err := s.backend.Why(ctx, name); err == nil {
			for _, h := range why.Hosts {
				if h.Placed && (h.State != reasons.Available || h.Reason == daemonset.CodeAside.String()) {
					hosts = append(hosts, h.Host)
				}
			}
		}
	case kind == "Job" && s.jobReport != nil:
		if report, err := s.jobReport(ctx, name); err == nil {
			for _, h := range report.Hosts {
				if h.State.IsFailure() {
					hosts = append(hosts, h.Node)
				}
			}
		}
	}
	return hosts
}

// rolloutWarnings returns why the rollout of a watched DaemonSet is paused, held or blocked. `kubectl rollout status` does not know these
// states, but prints warnings.
func (o *objectReader) rolloutWarnings(sel cache.Selection) []string {
	if sel.Resource != appsv1.Resource("daemonsets") || sel.Name == "" || sel.Namespace == "" {
		return nil
	}
	obj, ok := o.cache.Get(sel.Resource, sel.Namespace, sel.Name)
	if !ok {
		return nil
	}

	ds := obj.(*appsv1.DaemonSet)
	blocked := statusof.DaemonSet(ds.Status, daemonset.ConditionBlocked).Message
	switch verdict.Of(ds).State {
	case verdict.Paused:
		progress := statusof.DaemonSet(ds.Status, daemonset.ConditionProgressing).Message
		return []string{fmt.Sprintf("the rollout of daemon set %q is paused, %s. To continue, run: picket rollout resume ds/%s", ds.Name, progress, ds.Name)}
	case verdict.Held, verdict.WaitingForWindow:
		return []string{fmt.Sprintf("the rollout of daemon set %q is held: %s", ds.Name, blocked)}
	case verdict.Blocked, verdict.Halted, verdict.RolledBack:
		return []string{fmt.Sprintf("the rollout of daemon set %q is blocked: %s", ds.Name, blocked)}
	}
	return nil
}
