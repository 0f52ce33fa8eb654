package api

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/stopped"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// Daemons gives access to single daemons on this host.
type Daemons interface {
	// DescribeDaemon returns the state and the exits of a daemon, or NotFound.
	DescribeDaemon(ctx context.Context, name types.NamespacedName) (*whyinfo.Daemon, error)
	// ExitLogs copies the logs of a daemon's ended containers.
	ExitLogs(ctx context.Context, name types.NamespacedName, opts *corev1.PodLogOptions, w io.Writer) error
	// ActOnDaemon executes an action, and reports whether that has changed anything. It does not wait for the pod.
	ActOnDaemon(ctx context.Context, name types.NamespacedName, action stopped.Action, user string) (changed bool, warning string, err error)
	// RecordAction adds an action to the history. Only a door calls it.
	RecordAction(ctx context.Context, name types.NamespacedName, action stopped.Action, hosts []string, user string) error
}

// serveDaemon sends the state and the exits of a daemon on a host.
func (s *Server) serveDaemon(w http.ResponseWriter, c *call) error {
	release, err := s.slots.acquire(w, c)
	if err != nil {
		return err
	}
	defer release()
	if node := c.PathValue("node"); node != s.node {
		return s.forwardToDaemon(w, c, node)
	}

	info, err := s.daemons.DescribeDaemon(c.Context(), c.workloadName())
	if err != nil {
		return err
	}
	info.TypeMeta = metav1.TypeMeta{APIVersion: route.APIVersion, Kind: "Daemon"}
	response.JSON(w, http.StatusOK, info)
	return nil
}

// serveExitLogs sends the logs of a daemon's ended containers. The query is that of a pod's log.
func (s *Server) serveExitLogs(w http.ResponseWriter, c *call) error {
	release, err := acquireSlot(s.slots.longRunning, c)
	if err != nil {
		return err
	}
	defer release()
	setDeadlines(w, time.Time{}, time.Time{})
	defer s.certificates.cancelOnRevocation(c)()
	if node := c.PathValue("node"); node != s.node {
		return s.forwardToDaemon(w, c, node)
	}

	opts, err := logOptions(c.URL.Query(), c.PathValue("name"))
	if err != nil {
		return err
	}
	out := &logWriter{w: w}
	err = s.daemons.ExitLogs(c.Context(), c.workloadName(), opts, out)
	if err != nil && out.started {
		abortResponse()
	}
	return err
}

func (s *Server) forwardToDaemon(w http.ResponseWriter, c *call, node string) error {
	if err := s.checkHostExists(node); err != nil {
		return err
	}
	return explainUnreachable(s.hosts.forwardWithoutBody(w, c, node))
}

func (s *Server) checkHostExists(node string) error {
	if _, known := s.cache.Get(corev1.Resource("nodes"), "", node); known && s.fleet != nil {
		return nil
	}
	err := response.Errorf(http.StatusNotFound, metav1.StatusReasonNotFound, "the fleet has no host %q. To list the hosts, run: picket get nodes", node)
	err.ErrStatus.Details = &metav1.StatusDetails{Kind: "nodes", Name: node}
	return err
}

// explainUnreachable adds the fix to an *unreachableError, and returns other errors unchanged.
func explainUnreachable(err error) error {
	u, ok := errors.AsType[*unreachableError](err)
	switch {
	case !ok:
		return err
	case u.code == http.StatusForbidden:
		return response.Errorf(u.code, metav1.StatusReasonForbidden, "%v%s. You can also run it on %s", u, u.advice, u.node)
	}
	return response.Errorf(u.code, metav1.StatusReasonServiceUnavailable,
		"%v. Try again when picket get nodes shows it as Ready. If it is up, run the command on %s itself, which needs no other host", u, u.node)
}
