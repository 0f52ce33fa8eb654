package api

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/api/internal/stream"
	"github.com/picketd/picket/agent/internal/cache"
)

const (
	// bookmarkInterval is how often an idle watch that allows bookmarks gets the newest resourceVersion.
	bookmarkInterval = time.Minute
	// slowClientTimeout bounds one write to a watching client. Then the connection is closed, and the client can watch again.
	slowClientTimeout = 30 * time.Second
)

// watch streams changes until the client disconnects, timeoutSeconds expires or the server stops. There is no default timeout, because
// kubectl exits when a watch ends. Browsers request a WebSocket.
func (o *objectReader) watch(w http.ResponseWriter, c *call) error {
	opts, sel, err := c.listOptions()
	if err != nil {
		return err
	}
	if c.format.yaml { // a client could not detect the end of a YAML document
		return response.ErrNotAcceptable()
	}
	st := &watchStream{w: w, call: c, sel: sel, bookmarks: opts.AllowWatchBookmarks}
	ctx, cancel := context.WithCancel(c.Context())
	defer cancel()
	if opts.TimeoutSeconds != nil && *opts.TimeoutSeconds > 0 {
		ctx, cancel = context.WithTimeout(ctx, time.Duration(min(*opts.TimeoutSeconds, int64(maxTimeout/time.Second)))*time.Second)
		defer cancel()
	}
	from, initial, err := o.watchStart(sel, opts)
	if err != nil {
		return st.rejectStart(ctx, err)
	}
	response.Warn(w, o.rolloutWarnings(sel))
	st.hostEvents, err = o.events.watch(ctx, w, c, sel, opts)
	if err != nil {
		return st.rejectStart(ctx, err)
	}
	st.open(ctx, func(ctx context.Context) {
		for obj := range cache.IterObjects(initial) {
			st.send(watch.Added, obj)
		}
		if opts.SendInitialEvents != nil && *opts.SendInitialEvents && opts.AllowWatchBookmarks {
			st.sendBookmark(from, map[string]string{metav1.InitialEventsAnnotationKey: "true"})
		}
		st.flush()
		st.streamChanges(ctx, o.cache, from)
		if err := c.lostPermission(); err != nil && !c.resumesWithNewToken(opts) {
			st.sendError(err)
		}
	})
	return nil
}

// resumesWithNewToken reports whether a watch has ended with its token, and its client is an informer. An informer expects every watch to
// end, and continues with a new request. After an error event, it would print a warning and list all objects again.
func (c *call) resumesWithNewToken(opts metav1.ListOptions) bool {
	token, isInformer := c.user.realUser().token, opts.AllowWatchBookmarks && opts.TimeoutSeconds != nil
	return isInformer && token != nil && token.expiry() != nil
}

// maxTimeout bounds timeoutSeconds against overflow.
const maxTimeout = 24 * time.Hour

// wantsInitialEvents reports whether a watch starts with the current objects.
func wantsInitialEvents(opts metav1.ListOptions) bool {
	if opts.SendInitialEvents != nil {
		return *opts.SendInitialEvents
	}
	return opts.ResourceVersion == "" || opts.ResourceVersion == "0"
}

// watchStart returns where a watch starts: at a resourceVersion, or at the current state with all its objects. It fails as expired if this
// agent did not issue the version or has dropped its changes; the client then lists again.
func (o *objectReader) watchStart(sel cache.Selection, opts metav1.ListOptions) (from uint64, initial []cache.Entry, err error) {
	wanted, err := parseVersion(opts.ResourceVersion)
	if err != nil {
		return 0, nil, err
	}
	if wanted != 0 {
		if err := o.cache.CheckVersion(wanted); err != nil {
			return 0, nil, err
		}
	}
	if wantsInitialEvents(opts) {
		if current := o.cache.CurrentVersion(); wanted > current {
			return 0, nil, response.ErrTooNew(wanted, current)
		}
		state := o.cache.Snapshot(o.cache.SourceOf(sel))
		return state.Version, state.SelectEntries(sel), nil
	}
	if wanted == 0 {
		return o.cache.Snapshot(o.cache.SourceOf(sel)).Version, nil, nil
	}
	_, _, _, err = o.cache.ChangesSince(o.cache.SourceOf(sel), wanted)
	return wanted, nil, err
}

// watchStream is the response to one watch.
type watchStream struct {
	w           http.ResponseWriter
	call        *call
	sel         cache.Selection
	bookmarks   bool
	columnsSent bool // whether a Table's column definitions have been sent
	hostEvents  <-chan hostEvent
	write       func([]byte) error
	out         bytes.Buffer
	err         error
}

// open begins the response and calls follow, which sends the events.
func (st *watchStream) open(ctx context.Context, follow func(ctx context.Context)) {
	if stream.IsWebSocket(st.call.Request) {
		stream.ServeLines(ctx, st.w, st.call.Request, slowClientTimeout, func(ctx context.Context, send func([]byte) error) {
			st.write = send
			follow(ctx)
		})
		return
	}
	response.Start(st.w, http.StatusOK, response.MediaJSON)
	st.write = func(p []byte) error { return response.Flush(st.w, p, slowClientTimeout) }
	follow(ctx)
}

// rejectStart reports an unusable start version as an error event, as Kubernetes does. Clients would treat an HTTP error status as
// transient and retry the same version forever.
func (st *watchStream) rejectStart(ctx context.Context, err error) error {
	if !apierrors.IsResourceExpired(err) && !apierrors.IsTimeout(err) {
		return err
	}
	st.open(ctx, func(context.Context) { st.sendError(err) })
	return nil
}

// sendError ends the watch with an error event.
func (st *watchStream) sendError(err error) {
	status := response.StatusOf(err)
	st.encode(watch.Error, &status)
	st.flush()
}

// streamChanges sends the changes after a version until the watch ends.
func (st *watchStream) streamChanges(ctx context.Context, objects *cache.Cache, at uint64) {
	ticker := time.NewTicker(bookmarkInterval)
	defer ticker.Stop()
	source, marked, due := objects.SourceOf(st.sel), at, false
	for st.err == nil && st.call.lostPermission() == nil {
		changes, now, more, err := objects.ChangesSince(source, at)
		if err != nil {
			st.sendError(err)
			return
		}
		for _, ch := range changes {
			st.sendChange(ch)
		}
		// All changes up to now have been sent, so a bookmark is valid here.
		at = now
		if due && at != marked {
			st.sendBookmark(at, nil)
			marked = at
		}
		due = false
		st.flush()
		select {
		case <-more:
		case remote := <-st.hostEvents:
			remote.event.ResourceVersion = cache.FormatVersion(at)
			st.send(remote.kind, remote.event)
		case <-ticker.C:
			due = st.bookmarks
		case <-ctx.Done():
			return
		}
	}
}

// sendChange sends one change, filtered by the selectors: an object that no longer matches is reported as deleted.
func (st *watchStream) sendChange(ch cache.Change) {
	before := st.sel.MatchesEntry(ch.Previous)
	after := ch.Kind != watch.Deleted && st.sel.MatchesEntry(ch.Current)
	switch {
	case after && before:
		st.send(watch.Modified, ch.Current.Object())
	case after:
		st.send(watch.Added, ch.Current.Object())
	case before && ch.Kind == watch.Deleted:
		st.send(watch.Deleted, ch.Current.Object())
	case before:
		st.send(watch.Deleted, ch.Previous.WithVersion(ch.Version).Object())
	}
}

func (st *watchStream) send(kind watch.EventType, obj cache.Object) {
	st.encode(kind, st.call.format.render(st.call, obj, !st.columnsSent))
	st.columnsSent = true
}

// sendBookmark sends the resourceVersion that the client has reached.
func (st *watchStream) sendBookmark(version uint64, annotations map[string]string) {
	resource := st.call.resource.storedAs()
	obj, err := codecs.newObject(resource)
	if err != nil { // emptyResources have no Go types
		obj = &metav1.PartialObjectMetadata{}
	}
	obj.GetObjectKind().SetGroupVersionKind(resource.GroupVersionKind())
	obj.SetResourceVersion(cache.FormatVersion(version))
	obj.SetAnnotations(annotations)
	st.send(watch.Bookmark, obj)
}

func (st *watchStream) encode(kind watch.EventType, obj runtime.Object) {
	if st.err != nil {
		return
	}
	st.err = json.NewEncoder(&st.out).Encode(struct {
		Type   watch.EventType `json:"type"`
		Object runtime.Object  `json:"object"`
	}{kind, obj})
	if st.out.Len() > maxBufferedBytes {
		st.flush()
	}
}

// maxBufferedBytes bounds what a watch buffers before it sends.
const maxBufferedBytes = 32 << 10

// flush sends the buffer. It fails if the client does not read it in time.
func (st *watchStream) flush() {
	if st.err != nil {
		return
	}
	st.err = st.write(st.out.Bytes())
	st.out.Reset()
	if st.out.Cap() > 4*maxBufferedBytes {
		st.out = bytes.Buffer{}
	}
}
