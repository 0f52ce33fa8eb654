// Package events records Kubernetes' core/v1 Events in the API's cache.
package events

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/text/oneline"
)

const (
	TTL         = time.Hour // as in Kubernetes
	EventsLimit = 1000      // for the agent's events, and again for clients' events; the oldest are dropped first
	reporter    = "picketd" // source component of the agent's events
)

// Resource is the name of events in the API.
var Resource = schema.GroupResource{Resource: "events"}

// Recorder keeps the agent's and clients' core/v1 Events in the API's cache until they expire. It is safe for concurrent use.
type Recorder struct {
	cache *cache.Cache
	node  string
	Now   func() time.Time

	mu          sync.Mutex
	own         eventSet          // the agent's events, by a hash of the object, type, reason and message
	fromClients eventSet          // clients' events, by namespace and name; they never displace the agent's events
	total       map[string]uint64 // by reason, for metrics
	last        int64             // suffix of the newest event name; strictly increasing
	expired     time.Time         // when Expire last ran
}

type eventSet map[string]storedEvent

// storedEvent is an event with the time of its arrival, because the clocks of clients may differ.
type storedEvent struct {
	*corev1.Event
	at     time.Time
	daemon string // "" unless a pod wrote it
}

// NewRecorder returns a recorder for a host. now is the clock.
func NewRecorder(cache *cache.Cache, node string, now func() time.Time) *Recorder {
	return &Recorder{cache: cache, node: node, Now: now, own: eventSet{}, fromClients: eventSet{}, total: map[string]uint64{}}
}

// Record stores an event about an object, or increments the count of an equal event. The event's name ends in the time of its first
// occurrence, as in Kubernetes: events are listed by name, and kubectl shows events of the same second in the order of the list.
func (r *Recorder) Record(about corev1.ObjectReference, eventType, reason, message string) {
	if about.Kind == "Node" { // the message may have the name of a file
		message = oneline.Of(message)
	}

	namespace := cmp.Or(about.Namespace, metav1.NamespaceDefault)
	sum := sha256.Sum256([]byte(strings.Join([]string{about.Kind, about.Namespace, about.Name, string(about.UID), eventType, reason, message}, "\x00")))
	now, key := metav1.NewTime(r.Now()), string(sum[:])

	r.mu.Lock()
	defer r.mu.Unlock()
	r.total[reason]++
	event := r.own[key].DeepCopy()
	if event == nil {
		r.last = max(r.last+1, now.UnixNano())
		event = &corev1.Event{
			TypeMeta:       metav1.TypeMeta{APIVersion: "v1", Kind: "Event"},
			ObjectMeta:     metav1.ObjectMeta{Namespace: namespace, Name: fmt.Sprintf("%s.%016x", about.Name, r.last), CreationTimestamp: now},
			FirstTimestamp: now,
		}
	}
	event.InvolvedObject, event.Type, event.Reason, event.Message = about, eventType, reason, message
	event.Source = corev1.EventSource{Component: reporter, Host: r.node}
	event.ReportingController, event.ReportingInstance = reporter, r.node
	event.LastTimestamp = now
	event.Count++
	r.own[key] = storedEvent{Event: event, at: now.Time}
	r.cache.Set(Resource, event)
	if len(r.own) > EventsLimit { // Expire deletes old events
		r.expireLocked(now.Time)
	}
}

// RecordFromClient stores an event that a client has written, and returns it as cached. Clients do not change the agent's own events.
func (r *Recorder) RecordFromClient(event *corev1.Event) (cache.Object, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.storeLocked(event, "")
}

// storeLocked stores the event of a client. The caller holds r.mu.
func (r *Recorder) storeLocked(event *corev1.Event, daemon string) (cache.Object, error) {
	now, key := r.Now(), event.Namespace+"/"+event.Name
	if _, known := r.fromClients[key]; !known {
		if _, own := r.cache.Get(Resource, event.Namespace, event.Name); own {
			return nil, apierrors.NewForbidden(Resource, event.Name, errors.New("this event was reported by picketd and cannot be changed"))
		}
	}
	if event.Source.Component == reporter || event.ReportingController == reporter {
		return nil, apierrors.NewForbidden(Resource, event.Name,
			fmt.Errorf("only picketd may report events as %s: set source.component and reportingComponent to your program's name", reporter))
	}
	if event.UID == "" {
		event.UID, event.CreationTimestamp = types.UID(uuid.NewString()), metav1.NewTime(now)
	}
	r.fromClients[key] = storedEvent{Event: event, at: now, daemon: daemon}
	r.expireLocked(now)
	return r.cache.Set(Resource, event), nil
}

// Expire deletes old events, also while no new events arrive. It runs at most once a minute.
func (r *Recorder) Expire() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := r.Now(); now.Sub(r.expired).Abs() >= time.Minute {
		r.expired = now
		r.expireLocked(now)
	}
}

// expireLocked deletes events that are too old or too many. The caller holds r.mu.
func (r *Recorder) expireLocked(now time.Time) {
	for _, events := range []eventSet{r.own, r.fromClients} {
		for _, key := range events.keysToExpire(now) {
			r.cache.Delete(Resource, events[key].Namespace, events[key].Name)
			delete(events, key)
		}
	}
}

// keysToExpire returns the keys of the events that are too old or, when there are too many, of the oldest.
func (b eventSet) keysToExpire(now time.Time) (keys []string) {
	if len(b) > EventsLimit {
		keys = slices.SortedFunc(maps.Keys(b), func(x, y string) int { return b[x].at.Compare(b[y].at) })
		return keys[:len(keys)-EventsLimit*9/10]
	}
	for key, e := range b {
		if now.Sub(e.at) > TTL {
			keys = append(keys, key)
		}
	}
	return keys
}

// Totals returns a copy of the number of events by reason.
func (r *Recorder) Totals() map[string]uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.total)
}

// ReferenceTo returns the reference to an object that events use.
func ReferenceTo(apiVersion, kind string, o metav1.Object) corev1.ObjectReference {
	return corev1.ObjectReference{
		APIVersion: apiVersion, Kind: kind, Namespace: o.GetNamespace(), Name: o.GetName(), UID: o.GetUID(), ResourceVersion: o.GetResourceVersion(),
	}
}

// Forget deletes the agent's events about an object.
func (r *Recorder) Forget(object types.UID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, e := range r.own {
		if e.InvolvedObject.UID == object {
			r.cache.Delete(Resource, e.Namespace, e.Name)
			delete(r.own, key)
		}
	}
}
