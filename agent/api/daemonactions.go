package api

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"golang.org/x/sync/errgroup"
	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/stopped"
)

// This file stops, starts and restarts daemons. The daemon's host executes the action. The door that the user has called records it in
// the history, once for all hosts.

// actionsAtOnce limits how many hosts a door calls at the same time.
const actionsAtOnce = 64

// daemonAction is one request of a user.
type daemonAction struct {
	*Server
	call   *call
	action stopped.Action
	user   string
}

// actionResult is the outcome on one host. Its exported fields are the response of route.DaemonAction.
type actionResult struct {
	metav1.Status
	Changed bool   `json:"changed"`
	Warning string `json:"warning,omitempty"`
	host    string
	err     error
}

func (s *Server) newDaemonAction(c *call, action stopped.Action) daemonAction {
	a := daemonAction{Server: s, call: c, action: action, user: c.user.realUser().name}
	if c.user.forwardedBy != "" { // only that door knows who has used its socket
		a.user = cmp.Or(c.URL.Query().Get("user"), a.user)
	} else if peer, ok := c.Context().Value(socketPeerKey{}).(socketPeer); ok {
		a.user = userName(cmp.Or(peer.login, strconv.FormatUint(uint64(peer.uid), 10))) + "@" + s.node
	}
	return a
}

// actOnHost serves route.DaemonAction.
func (s *Server) actOnHost(w http.ResponseWriter, c *call) error {
	verb, node := stopped.Action(c.PathValue("action")), c.PathValue("node")
	if !slices.Contains([]stopped.Action{stopped.ActionStop, stopped.ActionStart, stopped.ActionRestart}, verb) {
		return response.ErrNoSuchPath()
	}
	if _, err := c.createOptions(); err != nil {
		return err
	}
	if c.dryRun {
		return apierrors.NewBadRequest("dryRun is not supported for this request")
	}

	a := s.newDaemonAction(c, verb)
	result := a.runOn(node, false)
	if result.err != nil {
		return result.err
	}
	result.Status = successStatus(http.StatusOK, a.conclude(w, []actionResult{result}), nil)
	response.JSON(w, http.StatusOK, result)
	return nil
}

func (s *Server) stopEverywhere(w http.ResponseWriter, c *call) error {
	return s.newDaemonAction(c, stopped.ActionStop).runEverywhere(w)
}

func (s *Server) startEverywhere(w http.ResponseWriter, c *call) error {
	return s.newDaemonAction(c, stopped.ActionStart).runEverywhere(w)
}

// runEverywhere succeeds even if some hosts fail. The details of its response list them.
func (a daemonAction) runEverywhere(w http.ResponseWriter) error {
	failed := &metav1.StatusDetails{}
	run := func(ctx context.Context, _ string) (string, error) {
		hosts, err := a.hostsOfDaemon(ctx)
		if err != nil {
			return "", err
		}

		results := make([]actionResult, len(hosts))
		var group errgroup.Group
		group.SetLimit(actionsAtOnce)
		for i, host := range hosts {
			group.Go(func() error {
				results[i] = a.runOn(host, len(hosts) > actionsAtOnce)
				return nil
			})
		}
		_ = group.Wait() // the results have the errors

		for _, r := range results {
			if r.err != nil {
				failed.Causes = append(failed.Causes, metav1.StatusCause{Type: route.CauseHostFailed, Field: r.host, Message: r.err.Error()})
			}
		}
		return a.conclude(w, results), nil
	}
	return a.runAction(w, a.call, &action{run: run, details: func(context.Context) *metav1.StatusDetails { return failed }})
}

// hostsOfDaemon returns the hosts that run the daemon or should run it, and those on which it is stopped. It includes the reachable
// hosts that seem to need nothing, because their latest action may not have reached this door yet.
func (a daemonAction) hostsOfDaemon(ctx context.Context) (hosts []string, err error) {
	name := a.call.workloadName()
	if err := a.hosts.checkDoor(a.call, appsv1.Resource("daemonsets"), name.Name); err != nil {
		return nil, err
	}
	why, err := a.backend.Why(ctx, name)
	if err != nil {
		return nil, err
	}

	for _, h := range why.Hosts {
		isStopped := h.Stop != nil || h.State == reasons.Stopped
		mayRun := h.Placed || h.Pod != ""
		isOff := h.State == reasons.Silent || h.State == reasons.Rebooting
		switch {
		case a.action == stopped.ActionStop && isStopped && isOff: // it needs nothing
		case a.action == stopped.ActionStart && !isStopped && isOff:
		case isStopped, mayRun:
			hosts = append(hosts, h.Host)
		}
	}
	slices.Sort(hosts)
	return hosts, nil
}

// runOn executes the action on one host.
func (a daemonAction) runOn(host string, closeAfter bool) (r actionResult) {
	name := a.call.workloadName()
	r.host = host
	if host == a.node {
		r.Changed, r.Warning, r.err = a.daemons.ActOnDaemon(a.call.Context(), name, a.action, a.user)
		return r
	}
	if r.err = a.checkHostExists(host); r.err != nil {
		return r
	}

	answer, err := a.hosts.do(a.call, host, hostRequest{
		method: http.MethodPost, path: route.DaemonAction.Path(host, name.Namespace, name.Name, string(a.action)),
		query: url.Values{"user": {a.user}}, timeout: remoteWriteTimeout, closeAfter: closeAfter,
	})
	if err == nil {
		err = json.Unmarshal(answer, &r)
	}
	r.err = explainUnreachable(err)
	return r
}

// conclude records the action, sends the warnings, and returns the message for the user.
func (a daemonAction) conclude(w http.ResponseWriter, results []actionResult) string {
	var changed, unchanged, warnings []string
	for _, r := range results {
		switch {
		case r.err != nil:
		case r.Changed:
			changed = append(changed, r.host)
		default:
			unchanged = append(unchanged, r.host)
		}
		if r.Warning != "" {
			warnings = append(warnings, r.Warning)
		}
	}

	name := a.call.workloadName()
	if len(changed) > 0 && a.call.user.forwardedBy == "" && a.hosts.isDoor() {
		ctx := context.WithoutCancel(a.call.Context()) // the hosts have acted
		if err := a.daemons.RecordAction(ctx, name, a.action, changed, a.user); err != nil {
			warnings = append(warnings, "cannot add the action to the history: "+err.Error())
		}
	}
	response.Warn(w, warnings)

	switch {
	case len(changed) > 0:
		return fmt.Sprintf("daemonset.apps/%s %s on %s", name.Name, a.action.Past(), daemonset.Named(changed))
	case len(unchanged) > 0:
		return fmt.Sprintf("daemonset.apps/%s is already %s on %s", name.Name, a.action.Past(), daemonset.Named(unchanged))
	}
	return fmt.Sprintf("daemonset.apps/%s was %s on no host", name.Name, a.action.Past())
}
