package api

import (
	"context"
	"net/http"
	"net/url"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/spec/decodelimit"
	"github.com/picketd/picket/internal/sys/chans"
)

const (
	// maxWatchedHosts bounds the other hosts that a watch of events includes: each costs a connection.
	maxWatchedHosts = 64
	// rewatchDelay is the delay before a broken watch of another host is reopened.
	rewatchDelay = 5 * time.Second
)

// eventLists records each host's resourceVersion for recent fleet-wide event lists, so that a watch can resume there on every host.
type eventLists struct {
	mu    sync.Mutex
	lists map[uint64]map[string]string // by the list's resourceVersion, then by host
	order []uint64
}

// maxEventLists bounds the recorded lists. A watch from an evicted list fails as expired.
const maxEventLists = 256

func (g *eventLists) add(list uint64, positions map[string]string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.order) == maxEventLists {
		delete(g.lists, g.order[0])
		g.order = g.order[1:]
	}
	if g.lists == nil {
		g.lists = map[uint64]map[string]string{}
	}
	g.lists[list] = positions
	g.order = append(g.order, list)
}

func (g *eventLists) get(list uint64) (positions map[string]string, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	positions, ok = g.lists[list]
	return positions, ok
}

// hostEvent is an event received from another host's watch.
type hostEvent struct {
	kind  watch.EventType
	event *corev1.Event
}

// watch returns a channel with the events of other hosts until ctx is done, or nil if no host needs to be watched. It fails as expired
// unless the watch starts at a recorded list, because the other hosts' positions are unknown otherwise.
func (e *fleetEvents) watch(ctx context.Context, w http.ResponseWriter, c *call, sel cache.Selection, opts metav1.ListOptions) (<-chan hostEvent, error) {
	nodes := e.hostsFor(w, c, sel)
	if len(nodes) == 0 {
		return nil, nil
	}
	if len(nodes) > maxWatchedHosts {
		response.Warn(w, []string{"events from other hosts are not watched, because there are too many hosts: select the events of one pod or node"})
		return nil, nil
	}
	from, err := parseVersion(opts.ResourceVersion)
	if err != nil {
		return nil, err
	}
	sending, positions := wantsInitialEvents(opts), map[string]string{}
	if from != 0 && !sending { // a host missing in the list starts with its current events
		positions, sending = e.lists.get(from)
		if !sending {
			return nil, response.ErrUnknownEventList(from)
		}
	}
	events := make(chan hostEvent)
	for _, node := range nodes {
		go func() {
			f := hostWatch{node: node, version: positions[node], forwarding: sending, events: events}
			for ctx.Err() == nil {
				e.watchHost(ctx, c, &f)
				chans.Sleep(ctx, rewatchDelay)
			}
		}()
	}
	return events, nil
}

// hostWatch is a watch of another host's events, with its position.
type hostWatch struct {
	node       string
	version    string // the host's last seen resourceVersion; "" starts with its current events
	forwarding bool   // false while initial events are skipped for a client that wants only new events
	events     chan<- hostEvent
}

// watchHost watches another host's events until the connection ends.
func (e *fleetEvents) watchHost(ctx context.Context, c *call, f *hostWatch) {
	transport, err := e.transportTo(c, f.node)
	if err != nil {
		return
	}
	query := url.Values{"watch": {"true"}, "allowWatchBookmarks": {"true"}}
	if f.version == "" {
		query.Set("sendInitialEvents", "true")
		query.Set("resourceVersionMatch", string(metav1.ResourceVersionMatchNotOlderThan))
	} else {
		query.Set("resourceVersion", f.version)
	}
	c.copySelectors(query)
	r, err := hostRequest{method: http.MethodGet, path: c.eventsPath(), query: query}.newHTTPRequest(ctx, f.node)
	if err != nil {
		return
	}
	e.setUser(r.Header, c.user)
	res, err := transport.RoundTrip(r)
	if err != nil {
		return
	}
	defer res.Body.Close()
	if res.StatusCode == http.StatusGone {
		f.version = ""
	}
	for decoder := decodelimit.Object.Stream(res.Body); res.StatusCode == http.StatusOK; {
		var received struct {
			Type   watch.EventType `json:"type"`
			Object *corev1.Event   `json:"object"`
		}
		if decoder.Decode(&received) != nil || received.Object == nil || !f.handleEvent(ctx, received.Type, received.Object) {
			return
		}
	}
}

// handleEvent forwards one event to the client's watch. It returns false if the host's watch must be restarted.
func (f *hostWatch) handleEvent(ctx context.Context, kind watch.EventType, event *corev1.Event) bool {
	version := event.ResourceVersion
	switch kind {
	case watch.Error: // the host no longer has the changes after f.version
		f.version = ""
		return false
	case watch.Bookmark: // the first bookmark ends the initial events, which are unordered
		f.version, f.forwarding = version, true
		return true
	}
	if f.forwarding {
		select {
		case f.events <- hostEvent{kind, event}:
		case <-ctx.Done():
			return false
		}
	}
	if f.version != "" {
		f.version = version
	}
	return true
}

// copySelectors copies the request's selectors, already validated by newSelection, with the field names of the stored resource.
func (c *call) copySelectors(to url.Values) {
	from := c.URL.Query()
	if v := from.Get("labelSelector"); v != "" {
		to.Set("labelSelector", v)
	}
	if sel, err := fields.ParseAndTransformSelector(from.Get("fieldSelector"), c.resource.storedField); err == nil && !sel.Empty() {
		to.Set("fieldSelector", sel.String())
	}
}
