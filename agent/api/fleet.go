package api

import (
	"context"
	"crypto/x509"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/route"
)

// Fleet gives access to the other hosts.
type Fleet interface {
	// Peer returns the host that a verified client certificate belongs to, and whether it is a door (a host that may write for the
	// fleet). It returns an error when the host was deleted or the certificate is not a host's.
	Peer(cert *x509.Certificate) (node string, door bool, err error)
	// Transport returns the mTLS transport to another host's API. It ignores the scheme and host of requests, and uses HTTP/1.1 so that
	// connections can be upgraded. The error text is shown after "which cannot be reached: ".
	Transport(node string) (http.RoundTripper, error)
	// Admit lets a deleted host rejoin the fleet.
	Admit(ctx context.Context, node string) error
	// Leave removes this host from the fleet: its pods stop, then the agent exits. The removal continues if ctx is canceled.
	Leave(ctx context.Context) error
}

// Headers of a request that a door forwards. They identify the user and mark the request as already forwarded.
const (
	headerPrefix = "X-Picket-"
	headerUser   = headerPrefix + "User"  // the name, escaped as in a path
	headerGroup  = headerPrefix + "Group" // a group that grants a role; may be repeated
	// headerVersion is the door's resourceVersion of the object. The door's clients know only this version.
	headerVersion = headerPrefix + "Version"
	// headerNeeds has one of PodHosts.RecentWrites, which the host must have before it creates a pod or a debug container. It
	// may be repeated.
	headerNeeds = headerPrefix + "Needs"
)

// pathPeers is the prefix of the paths for other hosts' agents.
const pathPeers = "/picket/v1/"

// PathReturn is served by Options.Return.
const PathReturn = route.Return

// isForwarded reports whether a request has the headers of a forwarded user.
func isForwarded(h http.Header) bool {
	return len(h[headerUser]) > 0 || len(h[headerGroup]) > 0
}

// forwardedUser returns the user on whose behalf a door forwards a request. It refuses callers that are not doors.
func (h *hostClient) forwardedUser(r *http.Request, caller identity) (identity, error) {
	refuse := func(because string) (identity, error) {
		return caller, response.Errorf(http.StatusForbidden, metav1.StatusReasonForbidden, "forbidden: %q may not send requests on behalf of another user: %s", caller.name, because)
	}
	cert := clientCertificate(r)
	if cert == nil || h.fleet == nil || !caller.host {
		return refuse("only doors of this fleet may forward requests")
	}
	node, door, err := h.fleet.Peer(cert)
	switch {
	case err != nil:
		return refuse(err.Error())
	case !door:
		return refuse(node + " is not a door")
	case len(r.Header[headerUser]) != 1:
		return refuse("the request must specify exactly one user")
	}
	name, err := url.PathUnescape(r.Header.Get(headerUser))
	if err != nil || name == "" {
		return refuse("the user name is invalid")
	}
	id := identityOf(name, roleGroups(r.Header[headerGroup]))
	id.forwardedBy = node
	return id, nil
}

// setUser sets the user headers of a request to another host and removes the client's credentials.
func (h *hostClient) setUser(header http.Header, u identity) {
	for name := range header {
		if strings.HasPrefix(name, headerPrefix) {
			delete(header, name)
		}
	}
	header.Del("Authorization")
	header.Del("Cookie")
	header.Del(authenticationv1.ImpersonateUserHeader)
	header.Del(authenticationv1.ImpersonateGroupHeader)
	if u.impersonator != nil { // the target host authorizes and logs both users
		header.Set(authenticationv1.ImpersonateUserHeader, u.name)
		header[authenticationv1.ImpersonateGroupHeader] = roleGroups(u.groups)
		u = *u.impersonator
	}
	name := u.name
	if u.socket {
		name += "@" + h.node
	}
	header.Set(headerUser, url.PathEscape(name))
	for _, group := range roleGroups(u.groups) {
		header.Add(headerGroup, group)
	}
}

// isDoor reports whether this host may forward its users' requests and write for the fleet.
func (h *hostClient) isDoor() bool { return h.door == nil || h.door() }

// checkDoor refuses changes to fleet-wide objects unless this host is a door. Pods and events are local, so any host may change them.
func (h *hostClient) checkDoor(c *call, gr schema.GroupResource, name string) error {
	if gr == corev1.Resource("pods") || gr == corev1.Resource("events") || h.isDoor() {
		return nil
	}
	return apierrors.NewForbidden(gr, name, fmt.Errorf("%s is a plain host and does not accept writes%s", h.node, h.describe.doorAdvice(c.user, h.isUnreachable)))
}

// servePeer serves the requests of other hosts' agents and refuses all other callers.
func (s *Server) servePeer(w http.ResponseWriter, r *http.Request) error {
	cert := clientCertificate(r)
	if cert == nil {
		return apierrors.NewUnauthorized("Unauthorized: " + errNoCertificate.Error())
	}
	if s.fleet == nil || s.peers == nil || !slices.Contains(cert.Subject.Organization, groupHosts) {
		return response.Errorf(http.StatusForbidden, metav1.StatusReasonForbidden, "forbidden: %s is only for the agents of other hosts", r.URL.Path)
	}
	if _, _, err := s.fleet.Peer(cert); err != nil {
		return response.Errorf(http.StatusForbidden, metav1.StatusReasonForbidden, "forbidden: %v", err)
	}
	s.peers.ServeHTTP(w, r)
	return nil
}

// action is an operation on a host or the fleet that changes no API object. run returns a message for the user.
type action struct {
	run func(ctx context.Context, author string) (string, error)
	// dryRunMessage describes what run would do; "" if dry runs are not supported.
	dryRunMessage string
	// details, if set, is called after run succeeds. It may add headers, and returns the details of the Status or nil.
	details func(ctx context.Context) *metav1.StatusDetails
}

func (s *Server) leaveFleet(w http.ResponseWriter, c *call) error {
	return s.runAction(w, c, &action{
		run: func(ctx context.Context, _ string) (string, error) {
			return s.node + " has left the fleet", s.fleet.Leave(ctx)
		},
		dryRunMessage: s.node + " would leave the fleet: its pods would stop and picketd would exit. To rejoin afterward, start picketd",
	})
}

func (s *Server) admitHost(w http.ResponseWriter, c *call) error {
	node := c.PathValue("node")
	return s.runAction(w, c, &action{run: func(ctx context.Context, _ string) (string, error) {
		if err := s.hosts.checkDoor(c, corev1.Resource("nodes"), node); err != nil {
			return "", err
		}
		return node + " is admitted", s.fleet.Admit(ctx, node)
	}})
}

// runAction runs an action. It has no deadline, since stopping a host's pods may take long.
func (s *Server) runAction(w http.ResponseWriter, c *call, a *action) error {
	_, err := c.createOptions()
	if err != nil {
		return err
	}
	done := a.dryRunMessage
	switch {
	case c.dryRun && done == "":
		return apierrors.NewBadRequest("dryRun is not supported for this request")
	case !c.dryRun:
		setDeadlines(w, time.Time{}, time.Time{})
		done, err = a.run(c.Context(), c.user.realUser().name)
	}
	if err != nil {
		return err
	}
	status := successStatus(http.StatusOK, done, nil)
	if a.details != nil && !c.dryRun {
		status.Details = a.details(c.Context())
	}
	response.JSON(w, http.StatusOK, status)
	return nil
}

// Levels gives access to the fleet level: the version of formats and features that all hosts support.
type Levels interface {
	// FleetLevel returns the level and the reasons why it cannot be raised.
	FleetLevel(ctx context.Context) (fleetlevel.Status, error)
	// RaiseFleetLevel immediately raises the level to the highest that all hosts support. It returns a message for the user.
	RaiseFleetLevel(ctx context.Context, author string) (string, error)
}

func (s *Server) raiseFleetLevel(w http.ResponseWriter, c *call) error {
	return s.runAction(w, c, &action{run: s.levels.RaiseFleetLevel})
}

func (s *Server) serveFleetLevel(w http.ResponseWriter, c *call) error {
	status, err := s.levels.FleetLevel(c.Context())
	if err != nil {
		return err
	}
	response.JSON(w, http.StatusOK, status)
	return nil
}

// describer is Options.Describe.
type describer func() fleetinfo.Info

// maxDoorsNamed limits the doors in an error message.
const maxDoorsNamed = 3

// doorAdvice returns a sentence to append to the error of a plain host. It lists a few doors, the reachable ones first. Pods get no advice,
// because they must not learn which hosts hold all Secrets.
func (describe describer) doorAdvice(user identity, isUnreachable func(node string) bool) string {
	if user.account != nil {
		return ""
	}
	var doors, unreachable []string
	if describe != nil {
		for _, door := range describe().Doors {
			if isUnreachable(door.Name) {
				unreachable = append(unreachable, door.Name)
			} else {
				doors = append(doors, door.Name)
			}
		}
	}
	doors = append(doors, unreachable...)
	const advice = ". Run this on a door"
	switch last := min(len(doors), maxDoorsNamed) - 1; last {
	case -1:
		return advice
	case 0:
		return advice + ": " + doors[0]
	default:
		return advice + ": " + strings.Join(doors[:last], ", ") + " or " + doors[last]
	}
}

func (s *Server) serveFleetInfo(w http.ResponseWriter, _ *call) error {
	response.JSON(w, http.StatusOK, s.describe())
	return nil
}

// writeWarner is an optional extension of Fleet.
type writeWarner interface {
	// WriteWarning returns why a write may not reach the other hosts; "" if it will.
	WriteWarning() string
}

// addIsolationWarning adds the fleet's WriteWarning to the response to a write.
func addIsolationWarning(w http.ResponseWriter, c *call, fleet Fleet) {
	if c.Method == http.MethodGet || c.Method == http.MethodHead || c.isStream() || c.isReview() || c.user.anonymous {
		return
	}
	if f, ok := fleet.(writeWarner); ok {
		if warning := f.WriteWarning(); warning != "" {
			response.Warn(w, []string{warning})
		}
	}
}
