package api

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"regexp"
	"slices"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
)

// Clients write Events, and Leases for leader election. One host, the keeper (Options.Keeper), holds both in memory for the fleet.

// isForKeeper reports whether the keeper serves a request: any request for Leases, and writes of Events. Any host can read Events.
func (c *call) isForKeeper() bool {
	switch c.resource.storedAs().GroupResource() {
	case coordinationv1.Resource("leases"):
		return true
	case corev1.Resource("events"):
		return !slices.Contains(readVerbs, c.verb)
	}
	return false
}

// forwardToKeeper forwards a request to the keeper. done is false if this host must serve the request, because it is the keeper or because
// the keeper cannot accept an Event.
func (h *hostClient) forwardToKeeper(w http.ResponseWriter, c *call) (done bool, err error) {
	if h.fleet == nil || h.keeper == nil {
		return false, nil
	}
	keeper, err := h.keeper()
	if keeper == h.node && h.leases != nil && c.isStoredLease() {
		err = h.leases.Confirm()
	}
	if keeper == h.node && err == nil {
		return false, nil
	}
	if c.resource.Kind == "Event" {
		if err != nil || c.user.forwardedBy != "" || !h.isDoor() {
			return false, nil
		}
		return h.forwardEvent(w, c, keeper)
	}
	if err != nil {
		err = response.Errorf(http.StatusServiceUnavailable, metav1.StatusReasonServiceUnavailable, "no host is available to store the fleet's Leases: %v", err)
	} else {
		err = h.forward(w, c, keeper)
	}
	if u, ok := errors.AsType[*unreachableError](err); ok {
		err = response.Errorf(u.code, metav1.StatusReasonServiceUnavailable, "the fleet's Leases are stored on %s, which %s", u.node, u.reason)
	}
	if err != nil && c.verb == verbList {
		return true, h.writeEmptyLeaseList(w, c, err)
	}
	return true, err
}

// forwardEvent forwards an Event write. If the keeper cannot accept it, the body is restored so that this host can serve it.
func (h *hostClient) forwardEvent(w http.ResponseWriter, c *call, keeper string) (done bool, err error) {
	body, err := c.readBody(w)
	if err != nil {
		return true, err
	}
	c.Body = io.NopCloser(bytes.NewReader(body))
	err = h.forward(w, c, keeper)
	if _, ok := errors.AsType[*unreachableError](err); ok {
		c.Body = io.NopCloser(bytes.NewReader(body))
		return false, nil
	}
	return true, err
}

// writeEmptyLeaseList serves a list while the keeper is unavailable. Some clients list all kinds, and give up if one fails.
func (h *hostClient) writeEmptyLeaseList(w http.ResponseWriter, c *call, why error) error {
	response.Warn(w, []string{"Leases are not shown: " + why.Error()})
	return c.writeList(w, listMeta(h.cache.CurrentVersion()), slices.Values([]cache.Object(nil)))
}

// isNonKeeperResponse reports whether a status code shows that the target host is not the keeper.
func (c *call) isNonKeeperResponse(code int) bool {
	isListOfLeases := c.resource != nil && c.isForKeeper() && c.resource.Kind != "Event" && c.verb == verbList
	return isListOfLeases && code == http.StatusServiceUnavailable
}

// eventKeeper returns the host that stores the Events of clients, or "" if there is none or this host may not query it.
func (h *hostClient) eventKeeper() string {
	if h.keeper == nil || !h.isDoor() {
		return ""
	}
	keeper, _ := h.keeper()
	return keeper
}

// generatedEventName matches the event names that agents and client-go generate.
var generatedEventName = regexp.MustCompile(`\.[0-9a-f]{16}$`)

// findEvent looks for an event on the keeper and then, if an agent may have generated its name, on all other hosts.
func (o *objectReader) findEvent(w http.ResponseWriter, c *call) (cache.Object, error) {
	query := c.URL.Query()
	query.Set("fieldSelector", "metadata.name="+c.name)
	sel, err := newSelection(c.resource, c.namespace, "", query.Get("fieldSelector"))
	if err != nil {
		return nil, err
	}
	one := *c
	one.Request = c.Clone(c.Context())
	one.URL.RawQuery = query.Encode()
	others, keeper := o.events.hostsFor(w, &one, sel), o.eventKeeper()
	var found []cache.Object
	if i := slices.Index(others, keeper); i >= 0 {
		others = slices.Delete(others, i, i+1)
		found, _ = o.events.collectFromHosts(w, &one, []string{keeper}, nil, o.cache.CurrentVersion())
	}
	if len(found) == 0 && generatedEventName.MatchString(c.name) {
		found, _ = o.events.collectFromHosts(w, &one, others, nil, o.cache.CurrentVersion())
	}
	if len(found) == 0 {
		return c.cachedObject(o.cache) // not found
	}
	return found[0], nil
}
