package dashboard

import (
	"cmp"
	"context"
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"

	"github.com/picketd/picket/internal/protocol/instant"
)

// eventList has the events of one object, the newest first.
type eventList struct {
	Rows []eventRow `json:"rows"`
	// Warnings say whose events are missing, because each host stores only its own.
	Warnings []string `json:"warnings,omitempty"`
}

type eventRow struct {
	Name    string    `json:"name"`
	Type    string    `json:"type"`
	Reason  string    `json:"reason"`
	Message string    `json:"message"`
	Count   int32     `json:"count"`
	Last    time.Time `json:"last,omitzero"`
}

// listEvents returns the events of an object, or nil after an error: the page is useful without them. A host has no namespace.
func (u user) listEvents(ctx context.Context, kind, namespace, name string) *eventList {
	path := "/api/v1/events"
	if namespace != "" {
		path = "/api/v1/namespaces/" + namespace + "/events"
	}
	query := url.Values{"fieldSelector": {"involvedObject.kind=" + kind + ",involvedObject.name=" + name}}

	response, err := u.api.do(ctx, request{path: path, query: query})
	if err != nil {
		return nil
	}
	defer response.Body.Close()
	var events corev1.EventList
	if err := json.NewDecoder(response.Body).Decode(&events); err != nil {
		return nil
	}

	list := &eventList{Rows: []eventRow{}}
	for i := range events.Items {
		list.Rows = append(list.Rows, newEventRow(&events.Items[i]))
	}
	// Timestamps have only seconds. The name of an event ends with the nanosecond of its first occurrence.
	slices.SortFunc(list.Rows, func(a, b eventRow) int { return cmp.Or(b.Last.Compare(a.Last), strings.Compare(b.Name, a.Name)) })

	warnings, _ := utilnet.ParseWarningHeaders(response.Header.Values("Warning")) // the events are useful without a malformed warning
	for _, w := range warnings {
		list.Warnings = append(list.Warnings, w.Text)
	}
	return list
}

// newEventRow reads both generations of the event API: timestamps and a count, or an event time and a series.
func newEventRow(e *corev1.Event) eventRow {
	row := eventRow{Name: e.Name, Type: e.Type, Reason: e.Reason, Message: strings.TrimSpace(e.Message), Count: max(e.Count, 1)}
	row.Last = instant.Max(e.FirstTimestamp.Time, e.EventTime.Time)
	row.Last = instant.Max(row.Last, e.LastTimestamp.Time)

	if e.Series != nil {
		row.Count = e.Series.Count
		row.Last = e.Series.LastObservedTime.Time
	}
	return row
}
