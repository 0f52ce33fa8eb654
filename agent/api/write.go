package api

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/google/uuid"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/decodelimit"
	"github.com/picketd/picket/internal/spec/droppedfields"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// writeAttempts bounds the retries of an update without a resourceVersion when the object changes meanwhile.
const writeAttempts = 5

// objectWriter decodes, patches, defaults and validates the writes of clients, and passes them to the Backend or to the pod's host.
type objectWriter struct {
	*hostClient
	backend Backend
	pods    *podCreator
	proxy   *ServiceProxy
	newer   func(ctx context.Context, resource schema.GroupResource, namespace, name string) (*Newer, error) // Options.Newer

	baseline func(object, old cache.Object) cache.Object // Options.Baseline
}

// objectChange is a decoded write.
type objectChange struct {
	object    cache.Object // to be defaulted, validated and stored
	requested cache.Object // as the client sent it, see droppedfields.Find
	warnings  []string     // about the request's body
	strategic bool         // requested is the result of a strategic merge patch
	undo      bool         // see Write.Undo
}

// droppedWarnings returns a warning for each requested field that was not stored. before is nil on create.
func (ch objectChange) droppedWarnings(c *call, before, stored cache.Object) (warnings []string) {
	if before != nil {
		before = c.resource.toServedVersion(before)
	}
	requested := c.resource.toServedVersion(ch.requested)
	fields := droppedfields.Find(requested, before, c.resource.toServedVersion(stored))
	if ch.strategic {
		fields = append(fields, droppedfields.FindMerged(before, requested)...)
	}
	for _, f := range fields {
		isDerivedAgain := ch.undo && strings.Contains(f.Path, revisionmeta.AnnotationSnapshots)
		if !isDerivedAgain {
			warnings = append(warnings, f.Path+": "+f.Text)
		}
	}
	return warnings
}

func (o *objectWriter) create(w http.ResponseWriter, c *call) error {
	opts, err := c.createOptions()
	if err != nil {
		return err
	}
	obj, warnings, err := o.decodeObject(w, c, opts)
	if err != nil {
		return err
	}
	if err := o.pods.awaitWrites(c); err != nil {
		return err
	}
	if err := o.checkNamespace(c); err != nil {
		return err
	}
	c.nameGenerated, err = c.generateName(obj)
	if err != nil {
		return err
	}
	change := objectChange{object: obj, requested: droppedfields.Requested(obj), warnings: warnings}
	clearServerFields(obj)
	if _, isPod := obj.(*corev1.Pod); !isPod || c.user.forwardedBy == "" { // the door has recorded the managers, maybe of an apply
		Manage(nil, obj, c.fieldManager(opts))
	}
	err = o.createObject(w, c, change)
	if c.nameGenerated && apierrors.IsAlreadyExists(err) {
		return apierrors.NewGenerateNameConflict(c.resource.GroupResource(), obj.GetName(), 1)
	}
	return err
}

// clearServerFields resets the fields of a new object that clients cannot set.
func clearServerFields(obj cache.Object) {
	obj.SetUID("")
	obj.SetCreationTimestamp(metav1.Time{})
	obj.SetDeletionTimestamp(nil)
	obj.SetDeletionGracePeriodSeconds(nil)
	obj.SetSelfLink("")
	switch obj.(type) {
	case *appsv1.DaemonSet, *batchv1.Job, *corev1.Pod:
		obj.SetGeneration(1)
	default:
		obj.SetGeneration(0)
	}
	copyStatus(obj, nil)
}

// createObject defaults, validates and stores a new object.
func (o *objectWriter) createObject(w http.ResponseWriter, c *call, change objectChange) error {
	obj := change.object
	c.name, c.audited = obj.GetName(), creationAttrs(obj) // for the audit log
	if version := obj.GetResourceVersion(); version != "" && version != "0" {
		return apierrors.NewBadRequest("resourceVersion should not be set on objects to be created")
	}
	obj.SetResourceVersion("")
	c.maintainRevisionMeta(change, nil)
	warnings, err := o.defaultAndValidate(c, obj, nil, change.warnings)
	if err == nil {
		err = admitRuntimeClass(o.hostClient, c, obj)
	}
	if err != nil {
		response.Warn(w, warnings)
		return err
	}
	warnings = slices.Concat(warnings, o.emptyWaveWarnings(obj), missingAccountWarnings(o.cache, c, obj), cniWarnings(o.cache, obj),
		overrideWarnings(o.cache, nil, obj), jobHostWarnings(o.cache, obj), probeWarnings(o.cache, obj))
	var written cache.Object
	local := func() (cache.Object, error) {
		return o.write(c, cache.Write{Name: obj.GetName(), Object: obj, Create: true, DryRun: c.dryRun})
	}
	if pod, ok := obj.(*corev1.Pod); ok {
		written, err = o.pods.create(w, c, pod, local)
	} else {
		written, err = local()
	}
	if err != nil {
		return err
	}
	if c.dryRun {
		written = fillDryRun(written)
	}
	warnings = slices.Concat(warnings, o.proxy.warnings(o.node, obj, written), o.beginRelease(c, written))
	response.Warn(w, slices.Concat(change.droppedWarnings(c, nil, written), warnings))
	response.DropRepeatedWarnings(w) // a pod's host repeats most of this host's warnings
	return c.writeObject(w, http.StatusCreated, written)
}

// fillDryRun adds the uid and creation time that a dry run does not assign.
func fillDryRun(obj cache.Object) cache.Object {
	written := obj.DeepCopyObject().(cache.Object)
	if written.GetUID() == "" {
		written.SetUID(types.UID(uuid.NewString()))
	}
	if written.GetCreationTimestamp().Time.IsZero() {
		written.SetCreationTimestamp(metav1.Now())
	}
	return written
}

func (o *objectWriter) update(w http.ResponseWriter, c *call) error {
	opts, err := c.updateOptions()
	if err != nil {
		return err
	}
	obj, warnings, err := o.decodeObject(w, c, opts)
	if err != nil {
		return err
	}
	if _, err := c.cachedObject(o.cache); apierrors.IsNotFound(err) && c.resource.Kind == "Lease" {
		response.Warn(w, warnings)
		return o.renewLease(w, c, obj)
	}
	requested := obj
	if obj.GetResourceVersion() == "" || c.user.forwardedBy != "" { // the status may be that of an earlier version
		requested = droppedfields.Requested(obj)
	}
	return o.updateWithRetry(w, c, func(current cache.Object) (objectChange, error) {
		if uid := obj.GetUID(); uid != "" && uid != current.GetUID() {
			return objectChange{}, apierrors.NewConflict(c.resource.GroupResource(), c.name,
				fmt.Errorf("Precondition failed: UID in precondition: %v, UID in object meta: %v", uid, current.GetUID()))
		}
		after := obj.DeepCopyObject().(cache.Object)
		Manage(current, after, c.fieldManager(opts))
		return objectChange{object: after, requested: requested, warnings: warnings}, nil
	})
}

// renewLease stores a Lease that its holder acquired from an earlier keeper. The Backend decides whether that is valid.
func (o *objectWriter) renewLease(w http.ResponseWriter, c *call, lease cache.Object) error {
	if err := o.checkNamespace(c); err != nil {
		return err
	}
	if _, err := o.defaultAndValidate(c, lease, nil, nil); err != nil {
		return err
	}
	written, err := o.write(c, cache.Write{Name: c.name, Object: lease, DryRun: c.dryRun})
	if err != nil {
		return err
	}
	return c.writeObject(w, http.StatusOK, written)
}

// updateWithRetry stores the result of edit for the current object. It retries on conflicts, unless the client specified a
// resourceVersion. edit must return a new object.
func (o *objectWriter) updateWithRetry(w http.ResponseWriter, c *call, edit func(current cache.Object) (objectChange, error)) error {
	for attempt := 1; ; attempt++ {
		before, err := c.cachedObject(o.cache)
		if err != nil {
			return err
		}
		change, err := edit(before)
		if err != nil {
			return err
		}
		after := change.object
		pinned, err := c.preserveServerFields(after, before)
		if err != nil {
			return err
		}
		c.maintainRevisionMeta(change, before)
		warnings, err := o.defaultAndValidate(c, after, before, change.warnings)
		if err != nil {
			response.Warn(w, warnings)
			return err
		}
		c.audited = gateAttrs(before, after)
		if c.user.role < admin {
			if refused := o.operatorRefusal(before, after); refused != "" {
				return c.errForbidden(refused)
			}
		}
		warnings = slices.Concat(warnings, o.emptyWaveWarnings(after), missingAccountWarnings(o.cache, c, after), cniWarnings(o.cache, after),
			overrideWarnings(o.cache, before, after), canaryWarnings(o.cache, before, change), probeWarnings(o.cache, after))
		if isNoOpUpdate(before, after) {
			response.Warn(w, slices.Concat(change.droppedWarnings(c, before, before), warnings, o.retrySkipped(c, before)))
			return c.writeObject(w, http.StatusOK, before)
		}
		returns := watchReturns(o.cache, after)
		written, err := o.write(c, cache.Write{Name: c.name, Object: after, ResourceVersion: before.GetResourceVersion(), UID: before.GetUID(), Undo: change.undo, DryRun: c.dryRun})
		if apierrors.IsConflict(err) && !pinned && attempt < writeAttempts {
			continue
		}
		if err != nil {
			return err
		}
		warnings = slices.Concat(warnings, o.proxy.warnings(o.node, after, written), returns(), o.notRestoredWarnings(change))
		response.Warn(w, slices.Concat(change.droppedWarnings(c, before, written), warnings))
		return c.writeObject(w, http.StatusOK, written)
	}
}

// preserveServerFields copies the fields that clients cannot change, and checks the resourceVersion. pinned reports whether the client
// specified one.
func (c *call) preserveServerFields(after, before cache.Object) (pinned bool, err error) {
	version := after.GetResourceVersion()
	if c.user.forwardedBy != "" && version != "" && version == c.Header.Get(headerVersion) {
		version = before.GetResourceVersion()
	}
	pinned = version != "" && version != "0" // 0 means any
	if pinned && version != before.GetResourceVersion() {
		return true, response.ErrModified(c.resource.GroupResource(), c.name)
	}
	if after.GetUID() == "" {
		after.SetUID(before.GetUID())
	}
	after.SetResourceVersion(before.GetResourceVersion())
	after.SetCreationTimestamp(before.GetCreationTimestamp())
	if before.GetDeletionTimestamp() != nil {
		after.SetDeletionTimestamp(before.GetDeletionTimestamp())
		after.SetDeletionGracePeriodSeconds(before.GetDeletionGracePeriodSeconds())
	}
	after.SetSelfLink("")
	after.SetGeneration(before.GetGeneration())
	copyStatus(after, before)
	return pinned, nil
}

// copyStatus replaces the status, which clients cannot write; from may be nil.
func copyStatus(to, from cache.Object) {
	switch to := to.(type) {
	case *appsv1.DaemonSet:
		to.Status = appsv1.DaemonSetStatus{}
		if from, ok := from.(*appsv1.DaemonSet); ok {
			to.Status = from.Status
		}
	case *batchv1.Job:
		from, _ := from.(*batchv1.Job)
		manifest.CopyJobStatus(to, from)
	case *corev1.Pod:
		to.Status = corev1.PodStatus{}
		if from, ok := from.(*corev1.Pod); ok {
			to.Status = from.Status
		}
	case *corev1.Node:
		to.Status = corev1.NodeStatus{}
		if from, ok := from.(*corev1.Node); ok {
			to.Status = from.Status
		}
	case *corev1.Namespace:
		to.Status = corev1.NamespaceStatus{Phase: corev1.NamespaceActive}
		if from, ok := from.(*corev1.Namespace); ok {
			to.Status = from.Status
		}
	}
}

// defaultAndValidate prepares an object for the Backend and adds warnings about fields that picket does not support.
func (o *objectWriter) defaultAndValidate(c *call, obj, before cache.Object, warnings []string) ([]string, error) {
	manifest.Default(obj)
	manifest.KeepAddresses(obj, before)
	manifest.KeepJobSelector(obj, before)
	specUnchanged := manifest.SameSpec(before, obj) // if true, the warnings about the spec were already sent
	if _, hasGeneration := manifest.Workload(before); hasGeneration && !specUnchanged {
		obj.SetGeneration(obj.GetGeneration() + 1)
	}
	if pod, ok := obj.(*corev1.Pod); ok && before != nil && c.sub == nil {
		// Ephemeral containers may be added only through the subresource, which needs a higher role.
		specUnchanged = apiequality.Semantic.DeepEqual(pod.Spec.EphemeralContainers, before.(*corev1.Pod).Spec.EphemeralContainers)
		if !specUnchanged {
			return warnings, errInvalid(c, pod.Name, field.ErrorList{field.Forbidden(field.NewPath("spec", "ephemeralContainers"), "cannot be changed by a pod update: use picket debug")})
		}
	}
	errs := o.validate(obj, before)
	if before != nil {
		errs = append(errs, apivalidation.ValidateObjectMetaAccessorUpdate(obj, before, field.NewPath("metadata"))...)
	}
	if len(errs) > 0 {
		return warnings, errInvalid(c, obj.GetName(), errs)
	}
	for _, warning := range append(manifest.Warnings(obj), manifest.Doubts(withFleetDefaults(o.cache, obj))...) {
		if !specUnchanged || !strings.HasPrefix(warning.Field, "spec.") {
			warnings = append(warnings, warning.String())
		}
	}
	return warnings, nil
}

// validate checks a defaulted object. before is nil on create.
func (o *objectWriter) validate(obj, before cache.Object) field.ErrorList {
	if o.baseline != nil {
		return manifest.Validate(obj, o.baseline(obj, before))
	}
	return manifest.Validate(obj, before)
}

// missingAccountWarnings warns about a workload whose ServiceAccount does not exist. A dry run has not stored the objects before it.
func missingAccountWarnings(cache *cache.Cache, c *call, obj cache.Object) (warnings []string) {
	ds, ok := manifest.Workload(obj)
	if !ok || c.dryRun {
		return nil
	}
	for _, account := range manifest.NeededAccounts(ds) {
		if _, exists := cache.Get(corev1.Resource("serviceaccounts"), account.Namespace, account.Name); !exists {
			warnings = append(warnings, "spec.template.spec.serviceAccountName: "+account.String()+" does not exist yet: apply it with its roles, or the pods may lack permissions")
		}
	}
	return warnings
}

// emptyWaveWarnings returns warnings about the waves of a DaemonSet or Job that no host belongs to.
func (o *objectWriter) emptyWaveWarnings(obj cache.Object) (warnings []string) {
	ds, ok := manifest.Workload(obj)
	if !ok || protect.Get(ds.Annotations, protect.Waves) == "" {
		return nil
	}
	path := field.NewPath("metadata", "annotations").Key(protect.Waves)
	for _, w := range daemonset.HostsByWave(ds, cachedNodes(o.cache)) {
		if w.Doubt != "" {
			warnings = append(warnings, path.String()+": "+w.Doubt)
		}
	}
	return warnings
}

func errInvalid(c *call, name string, errs field.ErrorList) error {
	return apierrors.NewInvalid(c.resource.GroupKind(), name, decodelimit.Errors(errs))
}

// write passes a change to the Backend.
func (o *objectWriter) write(c *call, write cache.Write) (cache.Object, error) {
	write.Resource, write.Namespace, write.Author = c.resource.storedAs().GroupResource(), c.namespace, c.user.realUser().name
	write.Pod = c.user.pod()
	if !write.DryRun { // any host may serve `kubectl diff`
		if err := o.checkDoor(c, write.Resource, write.Name); err != nil {
			return nil, err
		}
	}
	return o.backend.Write(c.Context(), write)
}

// decodeObject decodes the object in the body, and checks its names. opts.fieldValidation decides how unknown and duplicate fields are treated.
func (o *objectWriter) decodeObject(w http.ResponseWriter, c *call, opts writeOptions) (cache.Object, []string, error) {
	body, err := c.readBody(w)
	if err != nil {
		return nil, nil, err
	}
	obj, err := codecs.newObject(c.resource)
	if err != nil {
		return nil, nil, err
	}
	problems, err := codecs.decode(body, c.Header.Get("Content-Type"), obj)
	if err != nil {
		return nil, nil, err
	}
	warnings, err := opts.checkProblems(problems)
	if err != nil {
		return nil, nil, apierrors.NewBadRequest(fmt.Sprintf("%s in version %q cannot be handled as a %s: %v", c.resource.Kind, c.resource.Version, c.resource.Kind, err))
	}
	obj = toStoredVersion(obj)
	return obj, warnings, c.checkNames(obj)
}

// checkNames compares the object's name and namespace with those of the path, and fills in the namespace.
func (c *call) checkNames(obj cache.Object) error {
	if c.name != "" && obj.GetName() == "" {
		return apierrors.NewBadRequest(fmt.Sprintf("the name of the object (%s based on URL) was undeterminable: name must be provided", c.name))
	}
	if c.name != "" && obj.GetName() != c.name {
		return apierrors.NewBadRequest(fmt.Sprintf("the name of the object (%s) does not match the name on the URL (%s)", obj.GetName(), c.name))
	}
	if obj.GetNamespace() != "" && obj.GetNamespace() != c.namespace {
		return apierrors.NewBadRequest("the namespace of the provided object does not match the namespace sent on the request")
	}
	obj.SetNamespace(c.namespace)
	return nil
}

// generateName generates a name from metadata.generateName when the object has none.
func (c *call) generateName(obj cache.Object) (generated bool, err error) {
	const room = 63 - 5 // a label value, less the suffix
	prefix := obj.GetGenerateName()
	switch {
	case obj.GetName() != "":
		return false, nil
	case prefix == "":
		return false, errInvalid(c, "", field.ErrorList{field.Required(field.NewPath("metadata", "name"), "name or generateName is required")})
	case len(prefix) > room:
		prefix = prefix[:room]
	}
	obj.SetName(prefix + rand.String(5))
	return true, nil
}

// checkNamespace refuses to create objects in a namespace that does not exist or is being deleted. Built-in namespaces always exist.
func (o *objectWriter) checkNamespace(c *call) error {
	switch c.namespace {
	case "", metav1.NamespaceDefault, metav1.NamespaceSystem, metav1.NamespacePublic:
		return nil
	}
	namespaces := corev1.Resource("namespaces")
	ns := awaitClusterObject(c.Context(), o.hostClient, namespaces, c.namespace)
	switch {
	case ns == nil:
		return apierrors.NewNotFound(namespaces, c.namespace)
	case ns.GetDeletionTimestamp() != nil:
		return apierrors.NewForbidden(c.resource.GroupResource(), c.name, fmt.Errorf("unable to create new content in namespace %s because it is being terminated", c.namespace))
	}
	return nil
}
