package api

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
)

func (o *objectWriter) delete(w http.ResponseWriter, c *call) error {
	opts, err := c.deleteOptions(w)
	if err != nil {
		return err
	}
	left := o.isUncachedNode(c)
	last, terminating, err := o.deleteObject(c, opts)
	if err != nil {
		return err
	}
	response.Warn(w, manifestFileWarnings(last))
	response.Warn(w, o.keptCopyWarnings(c, opts))
	if left {
		response.Warn(w, []string{fmt.Sprintf("%s had already left the fleet, and its certificate is now rejected. To let it join again, run: picket "+
			"admit %[1]s", c.name)})
	}
	if o.confirmations != nil && len(opts.DryRun) == 0 && c.resource.GroupResource() == corev1.Resource("nodes") {
		addCauseWarnings(w, o.confirmations.ConfirmDeletion(c.Context(), c.name))
	}
	// A pod remains until it has stopped, and a namespace until its pods have stopped. In that case the response is the object instead of a
	// Status, and kubectl waits until the UID disappears.
	if terminating {
		return c.writeObject(w, http.StatusOK, last)
	}
	details := &metav1.StatusDetails{Name: c.name, Group: c.resource.Group, Kind: c.resource.Name, UID: last.GetUID()}
	response.JSON(w, http.StatusOK, successStatus(0, "", details))
	return nil
}

// isUncachedNode reports whether the request is for a Node that is not in the cache. The backend can still delete a host that has left.
func (o *objectWriter) isUncachedNode(c *call) bool {
	_, cached := o.cache.Get(c.resource.GroupResource(), c.namespace, c.name)
	return !cached && c.resource.GroupVersionKind() == corev1.SchemeGroupVersion.WithKind("Node")
}

// manifestFileWarnings warns if an object was applied from a manifest file, which may recreate it.
func manifestFileWarnings(obj cache.Object) (warnings []string) {
	for _, m := range obj.GetManagedFields() {
		if path, ok := strings.CutPrefix(m.Manager, "file:"); ok {
			warnings = append(warnings, fmt.Sprintf("%s was applied from %s and will be recreated when its definition in that file changes: remove it "+
				"from the file too", obj.GetName(), path))
		}
	}
	return warnings
}

// deleteObject deletes the object of the request. terminating reports that the object remains until it has stopped.
func (o *objectWriter) deleteObject(c *call, opts metav1.DeleteOptions) (last cache.Object, terminating bool, err error) {
	before, err := c.cachedObject(o.cache)
	if err != nil && !o.isUncachedNode(c) && !c.withdrawsSecret(opts) {
		return nil, false, err
	}
	if node := o.remoteHost(before); node != "" {
		o.pods.pruneBindings() // while the pod is in the cache, so that its name becomes free
		return o.deleteRemote(c, node, before, opts)
	}
	write := cache.Write{Name: c.name, GracePeriodSeconds: opts.GracePeriodSeconds, DryRun: len(opts.DryRun) > 0}
	write.Foreground = ptr.Deref(opts.PropagationPolicy, "") == metav1.DeletePropagationForeground
	if p := opts.Preconditions; p != nil {
		write.UID, write.ResourceVersion = ptr.Deref(p.UID, ""), ptr.Deref(p.ResourceVersion, "")
	}
	if err := refuseOrphan(c, opts); err != nil {
		return nil, false, err
	}
	last, err = o.write(c, write)
	if err != nil {
		return nil, false, err
	}
	if last == nil {
		last = before
	}
	if still, ok := o.cache.Get(c.resource.GroupResource(), c.namespace, c.name); ok && !write.DryRun && still.GetUID() == last.GetUID() {
		return still, true, nil
	}
	return last, false, nil
}

// orphanRefusals explains, by kind, why an object cannot be deleted without its pods, which would be left unmanaged.
var orphanRefusals = map[string]string{
	manifest.KindDaemonSet: "the pods of a DaemonSet cannot be orphaned: delete the DaemonSet with its pods, or keep it and set " +
		"spec.updateStrategy.type to OnDelete to leave the pods unchanged",
	manifest.KindJob: "the pods of a Job cannot be orphaned: delete the Job with its pods, or keep it and set spec.suspend so that no " +
		"more hosts start",
}

func refuseOrphan(c *call, opts metav1.DeleteOptions) error {
	orphan := ptr.Deref(opts.PropagationPolicy, "") == metav1.DeletePropagationOrphan || ptr.Deref(opts.OrphanDependents, false)
	why, hasPods := orphanRefusals[c.resource.Kind]
	if !orphan || !hasPods {
		return nil
	}
	return errInvalid(c, c.name, field.ErrorList{field.Invalid(field.NewPath("propagationPolicy"), string(metav1.DeletePropagationOrphan), why)})
}

func (o *objectWriter) deleteCollection(w http.ResponseWriter, c *call) error {
	opts, err := c.deleteOptions(w)
	if err != nil {
		return err
	}
	_, sel, err := c.listOptions()
	if err != nil {
		return err
	}
	removed, err := o.deleteSelected(c, sel, opts)
	if err != nil {
		return err
	}
	return c.writeList(w, listMeta(o.cache.CurrentVersion()), slices.Values(removed))
}

// maxParallelDeletes bounds the parallel deletions of a collection. Deleting a remote pod waits for the network.
const maxParallelDeletes = 8

// deleteSelected deletes the selected objects. It continues after an error, such as an unreachable host.
func (o *objectWriter) deleteSelected(c *call, sel cache.Selection, opts metav1.DeleteOptions) ([]cache.Object, error) {
	objects := o.cache.Snapshot(sel.Resource).SelectEntries(sel)
	removed := make([]cache.Object, len(objects))
	var group errgroup.Group
	group.SetLimit(maxParallelDeletes)
	for i, obj := range objects {
		group.Go(func() error {
			one := *c
			one.namespace, one.name = obj.GetNamespace(), obj.GetName()
			last, _, err := o.deleteObject(&one, opts)
			if apierrors.IsNotFound(err) {
				return nil
			}
			removed[i] = last
			return err
		})
	}
	err := group.Wait()
	return slices.DeleteFunc(removed, func(obj cache.Object) bool { return obj == nil }), err
}

// evict deletes a pod for `kubectl drain`. Disruption budgets are not enforced.
func (o *objectWriter) evict(w http.ResponseWriter, c *call) error {
	body, err := c.readBody(w)
	if err != nil {
		return err
	}
	var eviction policyv1.Eviction
	if _, err := codecs.decode(body, c.Header.Get("Content-Type"), &eviction); err != nil {
		return err
	}
	if eviction.Name != "" && eviction.Name != c.name {
		return apierrors.NewBadRequest("name in URL does not match name in Eviction object: " + c.name + " != " + eviction.Name)
	}
	opts := ptr.Deref(eviction.DeleteOptions, metav1.DeleteOptions{})
	opts.DryRun = append(opts.DryRun, c.URL.Query()["dryRun"]...)
	if err := invalidOptions("DeleteOptions", metavalidation.ValidateDeleteOptions(&opts)); err != nil {
		return err
	}
	c.dryRun = len(opts.DryRun) > 0
	if _, _, err := o.deleteObject(c, opts); err != nil {
		return err
	}
	response.JSON(w, http.StatusCreated, successStatus(0, "", nil))
	return nil
}
