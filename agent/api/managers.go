package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"unicode"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/kube-openapi/pkg/validation/spec"
	"sigs.k8s.io/structured-merge-diff/v7/fieldpath"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/restored"
)

// Manage records manager in the managedFields of after as the owner of the fields that differ from before, which is nil on create. As in
// Kubernetes, an existing object without managed fields gets none until the first server-side apply. Manage also defaults after, because
// the writer owns the defaults too. The agent calls it for its own writes as well.
func Manage(before, after cache.Object, manager string) {
	switch after.(type) {
	case *corev1.Event, *coordinationv1.Lease: // these are written frequently, by a single client
		return
	}
	manifest.Default(after)
	fields, err := fieldManagerFor(after.GetObjectKind().GroupVersionKind())
	if err != nil {
		return // a test checks that every writable kind has its types
	}
	if before == nil {
		empty, err := codecs.scheme.New(after.GetObjectKind().GroupVersionKind())
		if err != nil {
			return
		}
		before = empty.(cache.Object)
	}
	if len(before.GetManagedFields()) == 0 && (manager == restored.ByRollback || manager == restored.ByUndo) { // the next manifest needs them
		before = before.DeepCopyObject().(cache.Object)
		Manage(nil, before, "before-first-apply")
	}
	fields.UpdateNoErrors(before, after, managerName(manager))
}

// isNoOpUpdate reports whether an update changes only the timestamps of the managed fields.
func isNoOpUpdate(before, after cache.Object) bool {
	was, now := before.GetManagedFields(), after.GetManagedFields()
	if !slices.EqualFunc(was, now, func(a, b metav1.ManagedFieldsEntry) bool {
		b.Time = a.Time
		return apiequality.Semantic.DeepEqual(a, b)
	}) {
		return false
	}
	after.SetManagedFields(was)
	defer after.SetManagedFields(now)
	return apiequality.Semantic.DeepEqual(before, after)
}

// fieldManagerFor returns the managedfields.FieldManager of a kind. It needs no subresource: clients cannot write the status.
func fieldManagerFor(gvk schema.GroupVersionKind) (*managedfields.FieldManager, error) {
	converter, err := converterFor(gvk)
	if err != nil {
		return nil, fmt.Errorf("cannot read the types of %s: %w", gvk.GroupVersion(), err)
	}
	return managedfields.NewDefaultFieldManager(converter, codecs.scheme, defaulter{}, codecs.scheme, gvk, gvk.GroupVersion(), "",
		map[fieldpath.APIVersion]fieldpath.Filter{fieldpath.APIVersion(gvk.GroupVersion().String()): statusFilter})
}

// statusFilter excludes the status from managed fields.
var statusFilter = fieldpath.NewExcludeSetFilter(fieldpath.NewSet(fieldpath.MakePathOrDie("status")))

// fieldTypes holds the type converter of each group version. It is built from the OpenAPI document on the first write, which takes about 25
// ms and retains at most 0.5 MB (BenchmarkFieldTypes).
var fieldTypes = func() map[schema.GroupVersion]func() (managedfields.TypeConverter, error) {
	types := map[schema.GroupVersion]func() (managedfields.TypeConverter, error){}
	for _, gv := range groupVersions() {
		types[gv] = sync.OnceValues(func() (managedfields.TypeConverter, error) { return readFieldTypes(gv) })
	}
	return types
}()

func readFieldTypes(gv schema.GroupVersion) (managedfields.TypeConverter, error) {
	schemas, err := readOpenAPISchemas[*spec.Schema](OpenAPIPath(gv))
	if err != nil {
		return nil, err
	}
	return managedfields.NewTypeConverter(schemas, false)
}

// defaulter sets defaults after a server-side apply.
type defaulter struct{}

func (defaulter) Default(obj runtime.Object) {
	if object, ok := obj.(manifest.Object); ok {
		manifest.Default(object)
	}
}

// fieldManager returns the field manager of a request: the parameter fieldManager, or the program in the User-Agent.
func (c *call) fieldManager(opts writeOptions) string {
	program, _, _ := strings.Cut(c.UserAgent(), "/")
	return cmp.Or(opts.manager, program)
}

// managerName converts a name to a valid field manager: printable, and no longer than Kubernetes allows.
func managerName(name string) string {
	var short strings.Builder
	for _, r := range name {
		if !unicode.IsPrint(r) {
			continue
		}
		if short.Len()+len(string(r)) > metavalidation.FieldManagerMaxLength {
			break
		}
		short.WriteRune(r)
	}
	return short.String()
}
