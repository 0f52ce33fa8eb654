package store

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"gopkg.in/evanphx/json-patch.v4"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// smallestObjects has the required fields of the kinds that need more than a name.
var smallestObjects = map[string]string{
	"ClusterCIDR":        `spec: {ipv4: 10.244.0.0/16, perNodeHostBits: 8}`,
	"ClusterRoleBinding": `roleRef: {kind: ClusterRole, name: a}`,
	"DaemonSet": `spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}},
  spec: {nodeSelector: {a: b}, containers: [{name: a, image: "web:1"}]}}}`,
	"Event": `involvedObject: {kind: Pod, name: a, namespace: default}`,
	"events.k8s.io/Event": `{regarding: {kind: Pod, name: a, namespace: default}, eventTime: "2000-01-01T00:00:00.000000Z", action: a, reason: a,
  type: Normal, reportingController: a, reportingInstance: a}`,
	"Job": `{metadata: {annotations: {picket.io/run-on: EveryHost}},
  spec: {template: {spec: {nodeSelector: {a: b}, containers: [{name: a, image: "web:1"}]}}}}`,
	"Pod":          `spec: {nodeName: host-01, containers: [{name: a, image: "web:1"}]}`,
	"RoleBinding":  `roleRef: {kind: Role, name: a}`,
	"RuntimeClass": `handler: a`,
	"Service":      `spec: {ports: [{port: 80}]}`,
	"ServiceCIDR":  `spec: {cidrs: [10.96.0.0/16]}`,
}

// validValues has values for the fields, by JSON name, whose validation rejects the sample of their type. A rejection tests little.
var validValues = map[string]any{
	"effect": "NoSchedule", "protocol": "UDP", "operator": "Exists", "ip": "10.1.2.3", "hostIP": "10.1.2.3", "cidr": "10.1.0.0/16",
	"podCIDR": "10.244.7.0/24", "podCIDRs": []any{"10.244.7.0/24"}, "ipv6": "fd00:1::/112", "finalizers": []any{"example.com/x"},
	"mountPath": "/x", "externalIPs": []any{"10.1.2.3"}, "loadBalancerIP": "10.1.2.3", "nodePort": 30001.0,
}

// serverMetadata is set by the server, or identifies the object. Kubernetes also replaces these fields without a warning.
var serverMetadata = strings.Fields("name namespace uid resourceVersion generation selfLink creationTimestamp deletionTimestamp " +
	"deletionGracePeriodSeconds managedFields")

// Every field of every kind that clients can write is stored, rejected or warned about. Kinds come from discovery, and fields from the Go
// types. Each field is sent in a manifest file and by one of the API's verbs, which take turns. If a change is rejected, the field is sent
// again in a new object.
func TestNoFieldIsDroppedInSilence(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithClients(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		f.Hosts[0].After(time.Minute) // until the host accepts new Leases
		_, lists, err := f.Client(f.Hosts[0], pki.Admin).Discovery().ServerGroupsAndResources()
		if err != nil {
			t.Fatal(err)
		}
		slices.SortFunc(lists, func(a, b *metav1.APIResourceList) int { return cmp.Compare(a.GroupVersion, b.GroupVersion) })
		for _, list := range lists {
			gv, _ := schema.ParseGroupVersion(list.GroupVersion)
			for _, r := range list.APIResources {
				if slices.Contains(r.Verbs, "update") && !strings.Contains(r.Name, "/") {
					(&kindWalk{RawClient: agenttest.NewRawClient(t, f), gv: gv, resource: r, outcomes: map[string]int{}}).run()
				}
			}
		}
	})
}

// kindWalk tries the fields of one kind.
type kindWalk struct {
	agenttest.RawClient
	gv       schema.GroupVersion
	resource metav1.APIResource
	smallest map[string]any
	name     string // of the existing object
	count    int    // of generated names
	outcomes map[string]int
}

func (k *kindWalk) run() {
	text := cmp.Or(smallestObjects[k.gv.Group+"/"+k.resource.Kind], smallestObjects[k.resource.Kind], "{}")
	k.smallest = agenttest.DecodeMap(k.T, agenttest.JSONOfYAML(k.T, text))
	k.smallest["apiVersion"], k.smallest["kind"] = k.gv.String(), k.resource.Kind
	k.name = "host-01"
	if k.can("create") {
		k.createSmallest()
	}
	fields := fieldsOf(k.goType(), nil, map[reflect.Type]bool{})
	verbs := []string{http.MethodPut, agenttest.ByMerge, agenttest.ByStrategic, agenttest.ByJSONPatch, agenttest.ByApply, http.MethodPost}
	if !k.can("create") {
		verbs = verbs[:len(verbs)-1]
	}
	var toCreate []walkedField
	for i, field := range fields {
		k.tryFile(field)
		if verb := verbs[i%len(verbs)]; (verb == http.MethodPost || !k.tryChange(field, verb)) && k.can("create") {
			toCreate = append(toCreate, field)
		}
	}
	k.remove(k.name) // a second address range would overlap it
	for _, field := range toCreate {
		k.tryCreate(field)
	}
	if k.T.Logf("%s %s: %d fields, %v", k.gv, k.resource.Kind, len(fields), k.outcomes); k.outcomes["stored"] == 0 {
		k.T.Errorf("no field of a %s was stored", k.resource.Kind)
	}
}

func (k *kindWalk) can(verb string) bool { return slices.Contains(k.resource.Verbs, verb) }

func (k *kindWalk) namespace() string {
	if k.resource.Namespaced {
		return "default"
	}
	return ""
}

func (k *kindWalk) path(name string) string {
	path := "/apis/" + k.gv.String()
	if k.gv.Group == "" {
		path = "/api/" + k.gv.Version
	}
	if k.resource.Namespaced {
		path += "/namespaces/default"
	}
	return strings.TrimSuffix(path+"/"+k.resource.Name+"/"+name, "/")
}

func (k *kindWalk) goType() reflect.Type {
	if obj, err := scheme.Scheme.New(k.gv.WithKind(k.resource.Kind)); err == nil {
		return reflect.TypeOf(obj)
	}
	obj, _ := k.Host.Loop.Cache.Get(k.gv.WithResource(k.resource.Name).GroupResource(), k.namespace(), k.name)
	return reflect.TypeOf(obj)
}

// newObject returns the smallest object, with an unused name.
func (k *kindWalk) newObject() (object map[string]any, name string) {
	k.count++
	name = fmt.Sprintf("walk-%d-%d", len(k.gv.Group), k.count) // Events are served in two groups
	return k.smallestNamed(name), name
}

func (k *kindWalk) smallestNamed(name string) map[string]any {
	object := runtime.DeepCopyJSON(k.smallest)
	metadata := map[string]any{"name": name}
	if required, ok := object["metadata"].(map[string]any); ok {
		maps.Copy(metadata, required)
	}
	object["metadata"] = metadata
	return object
}

func (k *kindWalk) createSmallest() {
	object, name := k.newObject()
	if a := k.Send(http.MethodPost, k.path(""), agenttest.EncodeMap(object)); a.Code != http.StatusCreated {
		k.T.Fatalf("add a valid %s to smallestObjects: %s", k.resource.Kind, a.Body)
	}
	k.name = name
}

func (k *kindWalk) remove(name string) {
	if k.can("create") && k.can("delete") {
		k.Must(http.MethodDelete, k.path(name)+"?gracePeriodSeconds=0", nil)
	}
}

func (k *kindWalk) tryCreate(field walkedField) {
	object, name := k.newObject()
	field.set(object)
	if a := k.Send(http.MethodPost, k.path(""), agenttest.EncodeMap(object)); k.judge(field, "create", name, a) {
		k.remove(name)
	}
}

// tryChange sets a field in the existing object, and then restores the object.
func (k *kindWalk) tryChange(field walkedField, verb string) (accepted bool) {
	var before []byte
	a := agenttest.RawAnswer{Code: http.StatusConflict}
	for attempt := 0; a.Code == http.StatusConflict && attempt < 10; attempt++ { // the status may change meanwhile
		before = k.Must(http.MethodGet, k.path(k.name), nil).Body
		query, body := k.request(field, verb, before)
		a = k.Send(verb, k.path(k.name)+query, body)
	}
	if accepted = k.judge(field, verb, k.name, a); !accepted || field.path[0].name == "status" {
		return accepted
	}
	restored := agenttest.DecodeMap(k.T, before)
	delete(restored["metadata"].(map[string]any), "resourceVersion")
	if k.Send(http.MethodPut, k.path(k.name), agenttest.EncodeMap(restored)).Code != http.StatusOK && k.can("create") { // the field is immutable
		k.remove(k.name)
		k.createSmallest()
	}
	return true
}

func (k *kindWalk) request(field walkedField, verb string, before []byte) (query string, body []byte) {
	object := agenttest.DecodeMap(k.T, before)
	field.set(object)
	switch top := field.path[0].name; verb {
	case agenttest.ByMerge, agenttest.ByStrategic:
		patch, err := jsonpatch.CreateMergePatch(before, agenttest.EncodeMap(object))
		if err != nil {
			k.T.Fatal(err)
		}
		return "", patch
	case agenttest.ByJSONPatch:
		return "", []byte("[" + string(agenttest.EncodeMap(map[string]any{"op": "add", "path": "/" + top, "value": object[top]})) + "]")
	case agenttest.ByApply:
		object = k.smallestNamed(k.name)
		field.set(object)
		return agenttest.ApplyQuery, agenttest.EncodeMap(object)
	}
	return "", agenttest.EncodeMap(object)
}

// judge checks the result of a write, and reports whether the write was accepted.
func (k *kindWalk) judge(field walkedField, how, name string, a agenttest.RawAnswer) (accepted bool) {
	switch {
	case slices.Contains([]int{http.StatusBadRequest, http.StatusForbidden, http.StatusUnprocessableEntity}, a.Code):
		k.outcomes["rejected"]++
		return false
	case a.Code >= 300:
		k.T.Errorf("%s %s by %s: %s", k.resource.Kind, field, how, a.Body)
		return false
	}
	k.expectStoredOrWarned(field, how, k.Must(http.MethodGet, k.path(name), nil).Body, a.Warnings)
	return true
}

// tryFile does what picket check and the manifests directory do.
func (k *kindWalk) tryFile(field walkedField) {
	object, _ := k.newObject()
	field.set(object)
	file, err := manifest.Decode("walk.json", agenttest.EncodeMap(object))
	if err != nil || len(file.Objects) == 0 { // rejected, or reported as skipped
		return
	}
	merged, _, err := manifest.Apply(nil, file.Objects[0])
	if err != nil {
		return
	}
	stored, err := manifest.Encode(merged)
	if err != nil {
		k.T.Fatal(err)
	}
	var warnings []string
	for _, w := range file.Warnings {
		warnings = append(warnings, w.String())
	}
	k.expectStoredOrWarned(field, "file", stored, warnings)
}

func (k *kindWalk) expectStoredOrWarned(field walkedField, how string, object []byte, warnings []string) {
	stored := holds(agenttest.DecodeMap(k.T, object), field.path, field.value) || field.path[0].name == "stringData" // that is stored as data
	about := slices.DeleteFunc(slices.Clone(warnings), func(w string) bool {
		path, _, _ := strings.Cut(strings.ReplaceAll(w, "[0]", ""), ": ")
		return !strings.HasPrefix(field.String()+".", path+".") && !strings.HasPrefix(path, field.String()+"[")
	})
	switch {
	case stored && strings.Contains(strings.Join(about, ""), "not stored"):
		k.T.Errorf("%s %s by %s is stored, but the warnings are %q", k.resource.Kind, field, how, warnings)
	case stored:
		k.outcomes["stored"]++
	case len(about) > 0:
		k.outcomes["warned"]++
	default:
		k.T.Errorf("%s %s by %s is dropped in silence; the warnings are %q", k.resource.Kind, field, how, warnings)
	}
}

// walkedField is a field without fields of its own, and the value to write.
type walkedField struct {
	path  []fieldStep
	value any
}

type fieldStep struct {
	name     string
	isList   bool
	required map[string]any // the values that a new struct needs
}

func (f walkedField) String() string {
	var names []string
	for _, step := range f.path {
		names = append(names, step.name)
	}
	return strings.Join(names, ".")
}

// set sets the field, in the first item of each list on its path.
func (f walkedField) set(object map[string]any) {
	last := len(f.path) - 1
	for _, step := range f.path[:last] {
		next := object[step.name]
		if list, _ := next.([]any); len(list) > 0 {
			next = list[0]
		} else if next == nil || step.isList {
			next = maps.Clone(step.required)
			if object[step.name] = next; step.isList {
				object[step.name] = []any{next}
			}
		}
		object = next.(map[string]any)
	}
	value := f.value
	if entries, ok := object[f.path[last].name].(map[string]any); ok { // selectors and Nodes need their labels
		maps.Copy(entries, value.(map[string]any))
		value = entries
	}
	object[f.path[last].name] = value
}

// holds reports whether decoded JSON has a value at a path, in any item of the lists on the way.
func holds(in any, path []fieldStep, value any) bool {
	if want, ok := value.([]any); ok && len(path) == 0 {
		value = want[0]
	}
	if list, ok := in.([]any); ok {
		return slices.ContainsFunc(list, func(item any) bool { return holds(item, path, value) })
	}
	object, _ := in.(map[string]any)
	if len(path) > 0 {
		return holds(object[path[0].name], path[1:], value)
	}
	if entries, ok := value.(map[string]any); ok {
		return !slices.ContainsFunc(slices.Collect(maps.Keys(entries)), func(key string) bool { return !holds(object[key], nil, entries[key]) })
	}
	return in == value
}

// fieldsOf lists the fields below a struct. Of a type that has been seen before, such as a probe, it lists only the first field.
func fieldsOf(t reflect.Type, path []fieldStep, seen map[reflect.Type]bool) (fields []walkedField) {
	t = elemOf(t)
	again := seen[t]
	seen[t] = true
	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		step := fieldStep{name: name, isList: f.Type.Kind() == reflect.Slice}
		switch value := sampleOf(name, f.Type); {
		case again && len(fields) > 0:
			return fields
		case f.Type == reflect.TypeFor[metav1.TypeMeta]() || t == reflect.TypeFor[metav1.ObjectMeta]() && slices.Contains(serverMetadata, name):
		case name == "":
			fields = append(fields, fieldsOf(f.Type, path, seen)...)
		case value != nil:
			fields = append(fields, walkedField{append(slices.Clone(path), step), value})
		default:
			step.required = requiredValues(elemOf(f.Type))
			fields = append(fields, fieldsOf(f.Type, append(slices.Clone(path), step), seen)...)
		}
	}
	return fields
}

func requiredValues(t reflect.Type) map[string]any {
	values := map[string]any{}
	for f := range t.Fields() {
		if name := f.Tag.Get("json"); name != "" && !strings.Contains(name, ",") && sampleOf(name, f.Type) != nil {
			values[name] = sampleOf(name, f.Type)
		}
	}
	return values
}

func elemOf(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	return t
}

// sampleOf returns a value of a type as decoded JSON, or nil for structs with fields of their own and for lists of them.
func sampleOf(name string, t reflect.Type) any {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if value, ok := validValues[name]; ok && elemOf(t).Kind() != reflect.Struct {
		return value
	}
	if value, ok := map[string]any{
		"Time": "2001-02-03T04:05:06Z", "MicroTime": "2001-02-03T04:05:06.000007Z", "Quantity": "7", "IntOrString": 7.0, "Duration": "7s",
	}[t.Name()]; ok {
		return value
	}
	switch t.Kind() {
	case reflect.Struct:
		return nil
	case reflect.String:
		return "x"
	case reflect.Bool:
		return true
	case reflect.Map:
		key := map[string]string{"ResourceName": "memory"}[t.Key().Name()]
		if value := sampleOf("", t.Elem()); value != nil {
			return map[string]any{cmp.Or(key, "x"): value}
		}
		return map[string]any{"x": requiredValues(elemOf(t.Elem()))}
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Uint8 {
			return "eA=="
		}
		if item := sampleOf("", t.Elem()); item != nil {
			return []any{item}
		}
		return nil
	}
	return 7.0
}
