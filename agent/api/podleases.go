package api

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api/internal/limit"
	"github.com/picketd/picket/agent/api/internal/response"
)

// Leases has what the API needs to know about the fleet to serve Leases. Its methods must be safe for concurrent use.
type Leases interface {
	// Confirm returns an error unless a majority of doors has elected this host as the keeper. It may wait for other hosts.
	Confirm() error
	// RunsAccount reports whether a DaemonSet with a service account is placed on a host.
	RunsAccount(node, namespace, account string) bool
}

const (
	// headerAccount marks a request that a host relays for its pod. It has the pod's service account, as NAMESPACE/NAME. The keeper
	// repeats it in the response.
	headerAccount = headerPrefix + "Account"
	// maxLeaseClients bounds the pairs of a host and a service account that the keeper serves. Each needs a connection.
	maxLeaseClients = 500
	// maxLeaseWatches bounds the relayed watches, and maxClientLeaseWatches those of one client.
	maxLeaseWatches, maxClientLeaseWatches = 500, 16
)

// podLeases serves the requests of pods for Leases. They are the only requests of pods that leave their host: it authenticates the pod
// and relays the request to the keeper, which trusts it for nothing but its own name.
type podLeases struct {
	server *Server
	relay  leaseRelay
	// limits and budgets apply to relayed requests, so that they take nothing from users or from this host's pods.
	limits  requestLimits
	budgets podBudgets
}

func newPodLeases(s *Server) *podLeases {
	return &podLeases{
		server: s, relay: leaseRelay{hostClient: s.hosts}, budgets: podBudgets{log: s.log, audit: s.audit},
		limits: requestLimits{bodies: limit.NewBodies(), slots: requestSlots{
			inFlight: limit.NewWithShare(maxPodsInFlight, maxPodInFlight), longRunning: limit.NewWithShare(maxLeaseWatches, maxClientLeaseWatches),
		}},
	}
}

// isStoredLease reports whether a request is for the Leases that the keeper stores.
func (c *call) isStoredLease() bool {
	return c.resource != nil && c.resource.Kind == "Lease" && !c.isNodeLease()
}

// errNoKeeper is the 503 for a pod while the doors do not agree on a keeper.
func errNoKeeper(cause error) error {
	return apierrors.NewServiceUnavailable(fmt.Sprintf("no door is available to store Leases: %v; make the doors reachable, or delete the Nodes of doors that are gone", cause))
}

// serve serves the authorized request of a service account, or relays it to the keeper.
func (p *podLeases) serve(w http.ResponseWriter, c *call) error {
	s, pod := p.server, c.user.pod()
	switch {
	case pod == nil:
		return c.errForbidden("using Leases as a service account requires the token of a pod; impersonation is not supported")
	case s.hosts.leases == nil || s.hosts.keeper == nil:
		return p.serveLocal(w, c)
	case c.user.forwardedBy == "" && metav1.GetControllerOfNoCopy(pod) == nil:
		return c.errForbidden(aboveCeiling + "only the pods of a DaemonSet may use Leases")
	}
	defer p.endWatchWithKeeper(c)()
	if keeper, err := s.hosts.keeper(); err == nil && keeper != s.node && c.user.forwardedBy == "" {
		return p.relay.send(w, c, keeper)
	}
	if err := s.hosts.leases.Confirm(); err != nil {
		p.relay.failed.Store(true)
		return errNoKeeper(err)
	}
	return p.serveLocal(w, c)
}

func (p *podLeases) serveLocal(w http.ResponseWriter, c *call) error {
	s := p.server
	switch c.verb {
	case verbGet:
		return s.reader.get(w, c)
	case verbList:
		return s.reader.list(w, c)
	case verbWatch:
		return s.reader.watch(w, c)
	}
	if err := c.checkVerb(); err != nil {
		return err
	}
	return podWriter{objects: &s.writer, accounts: &s.accounts}.serve(w, c)
}

// endWatchWithKeeper ends a watch of Leases when another host becomes the keeper, so that the client reconnects to that host. Call done
// when the request ends.
func (p *podLeases) endWatchWithKeeper(c *call) (done func()) {
	keeper := p.server.hosts.keeper
	if c.verb != verbWatch || !c.isStoredLease() || keeper == nil {
		return func() {}
	}
	first, _ := keeper()
	return p.limits.open.cancelWhen(c, func() error {
		if now, _ := keeper(); now != first {
			return apierrors.NewServiceUnavailable("another door now stores the Leases")
		}
		return nil
	})
}

// serveRelayed serves a request with headerAccount.
func (p *podLeases) serveRelayed(w http.ResponseWriter, r *http.Request) error {
	w.Header().Set(headerAccount, r.Header.Get(headerAccount))
	c := &call{Request: r, user: connectionUser(r)}
	c.parsePath()
	c.setVerb()
	entry := &auditEntry{log: p.server.audit, call: c, budget: p.budgets.of(nil)}
	err := p.authenticate(c)
	if err == nil {
		err = p.serveClient(w, c, entry)
	}
	if apierrors.IsForbidden(err) {
		entry.logCompletion(err)
	}
	return err
}

// authenticate replaces the caller, a host, by the service account that it relays the request for.
func (p *podLeases) authenticate(c *call) error {
	s := p.server
	if err := s.certificates.check(c.Request); err != nil {
		return err
	}
	if !c.user.host || s.fleet == nil || s.hosts.leases == nil || !c.isStoredLease() {
		return c.errRefused("only hosts may relay the requests of pods, and only for Leases")
	}
	node, _, err := s.fleet.Peer(clientCertificate(c.Request))
	if err != nil {
		return c.errRefused(err.Error())
	}
	namespace, account, _ := strings.Cut(c.Header.Get(headerAccount), "/")
	if err := p.checkAccount(c, node, namespace, account); err != nil {
		return err
	}
	c.user = podIdentity(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, UID: types.UID(node + "/" + namespace + "/" + account)},
		Spec:       corev1.PodSpec{NodeName: node, ServiceAccountName: account},
	})
	c.user.forwardedBy = node
	return nil
}

// checkAccount refuses a service account that no pod on a host may use.
func (p *podLeases) checkAccount(c *call, node, namespace, account string) error {
	if namespace != "" && p.server.hosts.leases.RunsAccount(node, namespace, account) {
		return nil
	}
	return apierrors.NewForbidden(c.resource.GroupResource(), c.name, errors.New(
		"according to the door "+p.server.node+", no DaemonSet with this ServiceAccount belongs on the pod's host"))
}

// serveClient applies the limits and the RBAC rules of a pod to an authenticated request.
func (p *podLeases) serveClient(w http.ResponseWriter, c *call, entry *auditEntry) error {
	s, pod := p.server, c.user.pod()
	if !p.budgets.hasRoom(pod.UID, maxLeaseClients) {
		w.Header().Set("Connection", "close")
		return response.Errorf(http.StatusServiceUnavailable, metav1.StatusReasonServiceUnavailable,
			"at most %d pods can use Leases: run the DaemonSets that use them on fewer hosts", maxLeaseClients)
	}
	budget := p.budgets.of(pod)
	entry.budget, c.writes = budget, budget.writes
	if err := budget.admit(w, c.Request); err != nil {
		return err
	}
	if c.isLongRunning() {
		defer s.certificates.cancelOnRevocation(c)()
	}
	paced := &pacedWriter{ResponseWriter: w, ctx: c.Context(), work: budget.work, isStream: c.isLongRunning()}
	return s.dispatchAccount(paced, c, &p.limits, func() error {
		return p.checkAccount(c, pod.Spec.NodeName, pod.Namespace, pod.Spec.ServiceAccountName)
	})
}
