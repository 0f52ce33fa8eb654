package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/protocol/wellknown"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/internal/text/shortlist"
)

// Every host stores only its own events, so a list queries all hosts that may have matching events.

const (
	// maxParallelEvents bounds the hosts that are queried in parallel.
	maxParallelEvents = 8
	// maxEvents bounds the events of one list: a fleet of a thousand hosts may have a million.
	maxEvents = 5000
	// maxAskedHosts bounds the hosts that are queried for the events of one object, such as a DaemonSet. Each costs a TLS handshake.
	maxAskedHosts = 64
	// maxListedHosts is the largest fleet in which a list of the events of all objects queries every host.
	maxListedHosts = 500
)

// fleetEvents lists and watches the events of all hosts.
type fleetEvents struct {
	*hostClient
	lists         eventLists
	troubledHosts func(ctx context.Context, kind string, name types.NamespacedName) []string
}

// hostsFor returns the other hosts that may have selected events: the host of the involved pod or node and the keeper, or else all.
// In a large fleet it returns only the most likely hosts, and warns about that.
func (e *fleetEvents) hostsFor(w http.ResponseWriter, c *call, sel cache.Selection) []string {
	if e.fleet == nil || c.user.forwardedBy != "" || c.user.account != nil || sel.Resource != corev1.Resource("events") {
		return nil
	}
	name, one := sel.Fields.RequiresExactMatch("involvedObject.name")
	if event, named := sel.Fields.RequiresExactMatch("metadata.name"); named && !one && generatedEventName.MatchString(event) {
		name = generatedEventName.ReplaceAllString(event, "") // perhaps a pod
	}
	if name != "" {
		if node, known := e.involvedHost(sel, name); known {
			nodes := slices.DeleteFunc([]string{node, e.eventKeeper()}, func(node string) bool { return node == e.node || node == "" })
			return slices.Compact(nodes)
		}
	}
	var all []string
	e.cache.Snapshot(corev1.Resource("nodes")).Ascend("", cache.Key{}, func(node cache.Entry) bool {
		if node.GetName() != e.node {
			all = append(all, node.GetName())
		}
		return true
	})
	if len(all) <= maxAskedHosts || (!one && len(all) < maxListedHosts) {
		return all
	}
	likely := e.likelyHosts(c.Context(), sel, name)
	response.Warn(w, []string{fmt.Sprintf("only the events of the doors and of hosts with problems are shown (%d of %d hosts); for another "+
		"host, describe its pod", len(likely)+1, len(all)+1)})
	return likely
}

// likelyHosts returns the other doors, and then the hosts that have a problem with the selected object or are not ready.
func (e *fleetEvents) likelyHosts(ctx context.Context, sel cache.Selection, name string) []string {
	kind, _ := sel.Fields.RequiresExactMatch("involvedObject.kind")
	troubled := e.troubledHosts(ctx, kind, types.NamespacedName{Namespace: sel.Namespace, Name: name})
	var doors, notReady []string
	e.cache.Snapshot(corev1.Resource("nodes")).Ascend("", cache.Key{}, func(entry cache.Entry) bool {
		switch node := entry.Object().(*corev1.Node); {
		case node.Annotations[wellknown.AnnotationDoor] == "true":
			doors = append(doors, node.Name)
		case statusof.Node(node, corev1.NodeReady).Status == corev1.ConditionFalse:
			notReady = append(notReady, node.Name)
		}
		return true
	})
	var hosts []string
	for _, node := range slices.Concat(doors, troubled, notReady) {
		if node != e.node && len(hosts) < maxAskedHosts && !slices.Contains(hosts, node) {
			hosts = append(hosts, node)
		}
	}
	return hosts
}

// involvedHost returns the host of the pod or node with that name, if there is one.
func (e *fleetEvents) involvedHost(sel cache.Selection, name string) (node string, known bool) {
	switch kind, _ := sel.Fields.RequiresExactMatch("involvedObject.kind"); kind {
	case "Node":
		_, known = e.cache.Get(corev1.Resource("nodes"), "", name)
		return name, known
	case "Pod", "":
		namespace, ok := sel.Fields.RequiresExactMatch("involvedObject.namespace")
		if !ok {
			namespace = sel.Namespace
		}
		if pod, ok := e.cache.Get(corev1.Resource("pods"), namespace, name); ok {
			return pod.(*corev1.Pod).Spec.NodeName, true
		}
	}
	return "", false
}

// list lists the events of all hosts in one page, with a warning about unreachable hosts. The list gets a new resourceVersion, under which
// e.lists records the other hosts' resourceVersions for a later watch.
func (e *fleetEvents) list(w http.ResponseWriter, c *call, sel cache.Selection, nodes []string) error {
	version := e.cache.NextVersion()
	own := cache.ObjectsOf(e.cache.Snapshot(sel.Resource).SelectEntries(sel))
	all, positions := e.collectFromHosts(w, c, nodes, own, version)
	if len(nodes) <= maxWatchedHosts {
		e.lists.add(version, positions)
	}
	return c.writeList(w, listMeta(version), slices.Values(all))
}

// collectFromHosts adds the selected events of other hosts to own. It also returns the resourceVersion of each host's list.
func (e *fleetEvents) collectFromHosts(w http.ResponseWriter, c *call, nodes []string, own []cache.Object, version uint64) (all []cache.Object, positions map[string]string) {
	all, positions = own, map[string]string{}
	var (
		mu       sync.Mutex
		problems = map[string][]string{} // hosts by error
		group    errgroup.Group
	)
	group.SetLimit(maxParallelEvents)
	for _, node := range nodes {
		group.Go(func() error {
			mu.Lock()
			full := len(all) >= maxEvents
			mu.Unlock()
			var events []cache.Object
			var at string
			problem := fmt.Sprintf("there are more than %d events: narrow the request with -n, --for or --field-selector", maxEvents)
			if !full {
				events, at, problem = e.fetchFromHost(c, node, version)
			}
			mu.Lock()
			defer mu.Unlock()
			all = append(all, events...)
			if problem != "" {
				problems[problem] = append(problems[problem], node)
			} else {
				positions[node] = at
			}
			return nil
		})
	}
	_ = group.Wait() // the errors are in problems
	var warnings []string
	for problem, of := range problems {
		slices.Sort(of)
		warnings = append(warnings, fmt.Sprintf("events from %s are not shown: %s", hostNames(of), problem))
	}
	slices.Sort(warnings)
	response.Warn(w, warnings)
	cache.SortObjects(all)
	return all, positions
}

// hostNames formats the first few host names and the number of remaining hosts.
func hostNames(hosts []string) string {
	const few = 3
	return shortlist.Sentence.WithSuffix("hosts").Join(hosts, few)
}

// fetchFromHost returns the selected events of another host and the resourceVersion of its list, or an error message.
func (e *fleetEvents) fetchFromHost(c *call, node string, version uint64) (events []cache.Object, at, problem string) {
	if e.isUnreachable(node) {
		return nil, "", "host is unreachable"
	}
	query := url.Values{}
	c.copySelectors(query)
	var list corev1.EventList
	answer, err := e.do(c, node, hostRequest{method: http.MethodGet, path: c.eventsPath(), query: query, timeout: remoteReadTimeout})
	if err == nil {
		err = json.Unmarshal(answer, &list)
	}
	if err != nil {
		return nil, "", err.Error()
	}
	for i := range list.Items {
		event := &list.Items[i]
		event.ResourceVersion = cache.FormatVersion(version)
		events = append(events, event)
	}
	return events, list.ResourceVersion, ""
}

// Events are also served in the group events.k8s.io, which clients such as k9s read and newer controllers write.

// storedAs returns the resource under which the objects are stored in the cache.
func (r *resource) storedAs() *resource {
	if r.GroupVersion == eventsv1.SchemeGroupVersion {
		return lookupResource(corev1.SchemeGroupVersion, r.Name)
	}
	return r
}

// storedField translates a selector's field name to that of the stored resource.
func (r *resource) storedField(field, value string) (string, string, error) {
	if r.GroupVersion == eventsv1.SchemeGroupVersion {
		field = strings.Replace(field, "regarding.", "involvedObject.", 1)
		field = strings.Replace(field, "reportingController", "reportingComponent", 1)
	}
	return field, value, nil
}

// toServedVersion returns a cached object in the resource's API version.
func (r *resource) toServedVersion(obj cache.Object) cache.Object {
	e, ok := obj.(*corev1.Event)
	if !ok || r.GroupVersion != eventsv1.SchemeGroupVersion {
		return obj
	}
	event := &eventsv1.Event{
		ObjectMeta: e.ObjectMeta, EventTime: e.EventTime, ReportingController: e.ReportingController, ReportingInstance: e.ReportingInstance,
		Action: e.Action, Reason: e.Reason, Regarding: e.InvolvedObject, Related: e.Related, Note: e.Message, Type: e.Type,
		DeprecatedSource: e.Source, DeprecatedFirstTimestamp: e.FirstTimestamp, DeprecatedLastTimestamp: e.LastTimestamp, DeprecatedCount: e.Count,
	}
	if e.Series != nil {
		event.Series = &eventsv1.EventSeries{Count: e.Series.Count, LastObservedTime: e.Series.LastObservedTime}
	}
	event.GetObjectKind().SetGroupVersionKind(r.GroupVersionKind())
	return event
}

// toStoredVersion is the inverse of toServedVersion.
func toStoredVersion(obj cache.Object) cache.Object {
	e, ok := obj.(*eventsv1.Event)
	if !ok {
		return obj
	}
	event := &corev1.Event{
		ObjectMeta: e.ObjectMeta, EventTime: e.EventTime, ReportingController: e.ReportingController, ReportingInstance: e.ReportingInstance,
		Action: e.Action, Reason: e.Reason, InvolvedObject: e.Regarding, Related: e.Related, Message: e.Note, Type: e.Type,
		Source: e.DeprecatedSource, FirstTimestamp: e.DeprecatedFirstTimestamp, LastTimestamp: e.DeprecatedLastTimestamp, Count: e.DeprecatedCount,
	}
	if e.Series != nil {
		event.Series = &corev1.EventSeries{Count: e.Series.Count, LastObservedTime: e.Series.LastObservedTime}
	}
	event.GetObjectKind().SetGroupVersionKind(corev1.SchemeGroupVersion.WithKind("Event"))
	return event
}

// eventsPath returns the path of the requested events in the core group.
func (c *call) eventsPath() string {
	if c.namespace == "" {
		return "/api/v1/events"
	}
	return "/api/v1/namespaces/" + c.namespace + "/events"
}
