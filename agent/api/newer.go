package api

import (
	"encoding/json"
	"errors"
	"net/http"

	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
)

// Newer describes an object that a newer picketd wrote, with fields that this version does not know. Writing the object here would
// delete them silently.
type Newer struct {
	// Hosts are the hosts that may know the fields, the most likely first.
	Hosts []string
	// Refusal is the error to return if none of Hosts responds. It lists the fields and the version to install.
	Refusal error
}

// updateOnNewerHost forwards an update or patch to a host that knows all fields of the object, and refuses it if none is reachable.
func (o *objectWriter) updateOnNewerHost(w http.ResponseWriter, c *call, newer *Newer) error {
	if c.user.forwardedBy != "" {
		return newer.Refusal // the forwarding door tries the next host
	}
	body, err := c.readBody(w)
	if err != nil {
		return err
	}
	known, err := c.cachedObject(o.cache)
	if err != nil {
		return err
	}
	for _, node := range newer.Hosts {
		answer, err := o.do(c, node, hostRequest{
			method: c.Method, path: c.URL.Path, query: c.URL.Query(), body: encodedBody(body), contentType: c.Header.Get("Content-Type"),
			version: known.GetResourceVersion(), timeout: remoteWriteTimeout, warnTo: w,
		})
		if _, unreachable := errors.AsType[*unreachableError](err); unreachable || apierrors.IsServiceUnavailable(err) {
			continue
		}
		if err != nil {
			return err
		}
		written, err := codecs.newObject(c.resource)
		if err != nil {
			return err
		}
		if err := json.Unmarshal(answer, written); err != nil {
			return err
		}
		written.SetResourceVersion(known.GetResourceVersion())
		manifest.Default(written)
		if !c.dryRun {
			written, err = o.waitForCache(c, written, func(cached cache.Object) bool { return hasSameContent(cached, written) })
			if err != nil {
				return err
			}
		}
		o.log.With(c.user.logAttrs()...).Info("forwarded a write to a host with a newer release, because the object has fields that this release does "+
			"not support", "host", node, "resource", c.resource.Name, "namespace", c.namespace, "name", c.name)
		return c.writeObject(w, http.StatusOK, written)
	}
	return newer.Refusal
}

// hasSameContent compares two hosts' copies of an object, ignoring status, managed fields and resourceVersion.
func hasSameContent(a, b cache.Object) bool {
	a, b = a.DeepCopyObject().(cache.Object), b.DeepCopyObject().(cache.Object)
	for _, o := range []cache.Object{a, b} {
		o.SetResourceVersion("")
		o.SetManagedFields(nil)
		copyStatus(o, nil)
	}
	return apiequality.Semantic.DeepEqual(a, b)
}

// updateOrPatch handles an update or a patch. It forwards changes of remote pods, and of objects with fields from a newer release.
func (o *objectWriter) updateOrPatch(w http.ResponseWriter, c *call) error {
	if err := o.pods.awaitWrites(c); err != nil {
		return err
	}
	known, _ := o.cache.Get(c.resource.GroupResource(), c.namespace, c.name) // server-side apply may create it
	if node := o.remoteHost(known); node != "" {
		return o.updateRemote(w, c, node, known)
	}
	if o.newer != nil && known != nil {
		newer, err := o.newer(c.Context(), c.resource.GroupResource(), c.namespace, c.name)
		if err != nil {
			return err
		}
		if newer != nil {
			return o.updateOnNewerHost(w, c, newer)
		}
	}
	if c.verb == verbUpdate {
		return o.update(w, c)
	}
	return o.patch(w, c)
}
