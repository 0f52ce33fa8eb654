package api

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
)

// objectReader serves gets, lists and watches from the Cache, and from other hosts for their pods and events.
type objectReader struct {
	*hostClient
	events fleetEvents
}

// cachedObject returns the requested object from the cache.
func (c *call) cachedObject(cache *cache.Cache) (cache.Object, error) {
	obj, ok := cache.Get(c.resource.storedAs().GroupResource(), c.namespace, c.name)
	if !ok {
		return nil, apierrors.NewNotFound(c.resource.GroupResource(), c.name)
	}
	return obj, nil
}

func (o *objectReader) get(w http.ResponseWriter, c *call) error {
	obj, err := c.cachedObject(o.cache)
	if apierrors.IsNotFound(err) && c.resource.Kind == "Event" {
		obj, err = o.findEvent(w, c)
	}
	if err != nil {
		return err
	}
	if node := o.remoteHost(obj); node != "" && c.user.account == nil { // a service account gets the cached pod
		obj, err = o.getRemote(w, c, obj, node)
		if err != nil {
			return err
		}
	}
	return c.writeObject(w, http.StatusOK, obj)
}

// parseVersion parses a resourceVersion parameter; 0 means any.
func parseVersion(s string) (uint64, error) {
	if s == "" {
		return 0, nil
	}
	v, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		return 0, invalidOptions("ListOptions", field.ErrorList{field.Invalid(field.NewPath("resourceVersion"), s, "must be a number that this API returned")})
	}
	return v, nil
}

// continueToken holds the resourceVersion of a paginated list and the last object sent.
type continueToken struct {
	APIVersion string `json:"v"`
	Version    uint64 `json:"rv"`    // 0 is the current state
	Start      string `json:"start"` // the last object sent, "namespace/name"
	// Remaining is the number of objects that follow; 0 if unknown.
	Remaining int64 `json:"left,omitempty"`
}

func (p continueToken) lastKey() cache.Key {
	namespace, name, _ := strings.Cut(p.Start, "/")
	return cache.Key{Namespace: namespace, Name: name}
}

func (p continueToken) encode() string {
	b, _ := json.Marshal(p) // strings and numbers always marshal
	return base64.RawURLEncoding.EncodeToString(b)
}

func parseContinueToken(token string) (continueToken, error) {
	var p continueToken
	b, err := base64.RawURLEncoding.DecodeString(token)
	if err == nil {
		err = json.Unmarshal(b, &p)
	}
	if err == nil && p.APIVersion != "meta.k8s.io/v1" {
		err = fmt.Errorf("server does not recognize this encoded version %q", p.APIVersion)
	}
	if err != nil {
		return p, apierrors.NewBadRequest("continue key is not valid: " + err.Error())
	}
	return p, nil
}

func (o *objectReader) list(w http.ResponseWriter, c *call) error {
	opts, sel, err := c.listOptions()
	if err != nil {
		return err
	}
	if others := o.events.hostsFor(w, c, sel); len(others) > 0 && opts.Continue == "" {
		return o.events.list(w, c, sel, others)
	}
	state, from, err := o.snapshotForList(o.cache.SourceOf(sel), opts)
	if err != nil {
		return err
	}
	entries, more := state.Page(sel, from.lastKey(), int(opts.Limit))
	meta := listMeta(state.Version)
	if more {
		last := entries[len(entries)-1]
		next := continueToken{APIVersion: "meta.k8s.io/v1", Version: state.Version, Start: last.GetNamespace() + "/" + last.GetName()}
		if sel.IsEmpty() {
			if from.Remaining == 0 {
				from.Remaining = state.Count(sel.Namespace, from.lastKey())
			}
			next.Remaining = from.Remaining - int64(len(entries))
			meta.RemainingItemCount = &next.Remaining
		}
		meta.Continue = next.encode()
	}
	return c.writeList(w, meta, cache.IterObjects(entries))
}

// snapshotForList returns the snapshot to list and the start of the page. All pages use the snapshot of the first page, so that a watch
// from its version misses nothing.
func (o *objectReader) snapshotForList(gr schema.GroupResource, opts metav1.ListOptions) (state cache.Snapshot, from continueToken, err error) {
	wanted, err := parseVersion(opts.ResourceVersion)
	if err != nil {
		return state, from, err
	}
	if opts.Continue != "" {
		if wanted != 0 {
			return state, from, apierrors.NewBadRequest("specifying resource version is not allowed when using continue")
		}
		return o.resumeList(gr, opts.Continue)
	}
	if wanted != 0 {
		if err := o.cache.CheckVersion(wanted); err != nil {
			return state, from, err
		}
		if current := o.cache.CurrentVersion(); wanted > current {
			return state, from, response.ErrTooNew(wanted, current)
		}
		if opts.ResourceVersionMatch == metav1.ResourceVersionMatchExact {
			state, err = o.cache.SnapshotAt(gr, wanted)
			return state, from, err
		}
	}
	return o.cache.Snapshot(gr), from, nil
}

// resumeList returns the snapshot and the position of a continue token.
func (o *objectReader) resumeList(gr schema.GroupResource, token string) (state cache.Snapshot, p continueToken, err error) {
	p, err = parseContinueToken(token)
	if err != nil {
		return state, p, err
	}
	if p.Version == 0 {
		return o.cache.Snapshot(gr), p, nil
	}
	state, err = o.cache.SnapshotAt(gr, p.Version)
	if err != nil {
		return state, p, errTooOldToContinue(p)
	}
	return state, p, nil
}

// errTooOldToContinue refuses a page whose snapshot has expired. As in Kubernetes, the error has a token to continue inconsistently.
func errTooOldToContinue(p continueToken) error {
	err := apierrors.NewResourceExpired("The provided continue parameter is too old to display a consistent list result. You can start a new list " +
		"without the continue parameter, or use the continue token in this response to retrieve the rest of the list, which then includes " +
		"changes made since the first page.")
	p.Version, p.Remaining = 0, 0
	err.ErrStatus.Continue = p.encode()
	return err
}
