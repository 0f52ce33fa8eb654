//go:build upgrade

package upgrade

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/scripts/lab"
)

// sameEverywhere waits until every host shows the same objects, of all kinds that it serves.
func (f *fleet) sameEverywhere() {
	f.T.Helper()
	mixed := slices.ContainsFunc(f.Hosts, func(h *lab.Host) bool { return f.runs[h] != f.runs[f.Hosts[0]] })
	f.Eventually("hosts show different objects", func() error {
		var first map[string]any
		for _, h := range f.Hosts {
			shown, err := objectsOf(f.T.Context(), h)
			if err != nil {
				return fmt.Errorf("%s: %w", h.Name, err)
			}
			if mixed {
				deleteConditionMessages(shown)
			}
			if first == nil {
				first = shown
			}
			both := maps.Clone(first)
			maps.DeleteFunc(both, func(kind string, _ any) bool { return shown[kind] == nil }) // a kind that another release added
			maps.DeleteFunc(shown, func(kind string, _ any) bool { return both[kind] == nil })
			if found := differences("", both, shown); len(found) > 0 {
				return fmt.Errorf("%s and %s differ:\n%s", f.Hosts[0].Name, h.Name, strings.Join(found[:min(20, len(found))], "\n"))
			}
		}
		return nil
	})
}

// objectsOf are all objects that a host shows, by resource, and by namespace and name.
func objectsOf(ctx context.Context, h *lab.Host) (map[string]any, error) {
	var groups metav1.APIGroupList
	if err := get(ctx, h, "/apis", &groups); err != nil {
		return nil, err
	}
	paths := []string{"/api/v1"}
	for _, g := range groups.Groups {
		if g.Name != "metrics.k8s.io" { // measured when asked for
			paths = append(paths, "/apis/"+g.PreferredVersion.GroupVersion)
		}
	}
	all := map[string]any{}
	for _, path := range paths {
		var served metav1.APIResourceList
		if err := get(ctx, h, path, &served); err != nil {
			return nil, err
		}
		for _, r := range served.APIResources {
			if !slices.Contains(r.Verbs, "list") {
				continue
			}
			var list unstructured.UnstructuredList
			if err := get(ctx, h, path+"/"+r.Name, &list); err != nil {
				return nil, err
			}
			objects := map[string]any{}
			for _, o := range list.Items {
				if isHostsOwn(r.Kind, o.GetName()) || listsOnlyLocalPods(&o) {
					continue
				}
				if r.Kind == "Namespace" { // those that every fleet has are as old as the host that shows them
					o.SetCreationTimestamp(metav1.Time{})
				}
				if r.Kind == "Pod" { // a release without overrides has copied the annotation, which only the pod's host knows
					unstructured.RemoveNestedField(o.Object, "metadata", "annotations", overrides.Annotation)
				}
				objects[o.GetNamespace()+"/"+o.GetName()] = alike(o.Object)
			}
			all[path+"/"+r.Name] = objects
		}
	}
	return all, nil
}

// isHostsOwn reports whether each host publishes the object itself.
func isHostsOwn(kind, name string) bool {
	return kind == "ServiceAccount" && name == "default" || kind == "ConfigMap" && name == "kube-root-ca.crt"
}

// listsOnlyLocalPods reports whether an object has the endpoints of the Service inert. Its pods are on the pod network and the fleet has no
// pod ranges, so each host lists only its own pod (docs/kubernetes.md#use-services). checkEndpoints verifies that.
func listsOnlyLocalPods(o *unstructured.Unstructured) bool {
	return o.GetKind() == "Endpoints" && o.GetName() == "inert" || o.GetLabels()[discoveryv1.LabelServiceName] == "inert"
}

// checkEndpoints checks that each host lists the pods with hostNetwork of all hosts, whatever release these hosts run, and only its own
// pod on the pod network.
func (f *fleet) checkEndpoints() {
	f.T.Helper()
	var all []string
	for _, h := range f.Hosts {
		all = append(all, h.Name)
	}
	for _, h := range f.Hosts {
		for service, want := range map[string][]string{"inert": {h.Name}, "config": all} {
			f.Eventually("a host lists the wrong endpoints", func() error {
				out, err := f.Try(h, "", "get", "endpoints", service, "-o", "jsonpath={.subsets[*].addresses[*].nodeName}")
				if got := slices.Sorted(strings.FieldsSeq(out)); err == nil && !slices.Equal(got, want) {
					err = fmt.Errorf("%s lists the pods on %s for Service %s, want %s", h.Name, got, service, want)
				}
				return err
			})
		}
	}
}

// own are the fields that hosts may show differently, wherever they are.
var own = []string{
	"resourceVersion",         // every host counts its own
	"subdomain", "laterField", // the next release's field, as it is served and stored
	"lastTransitionTime",                                                          // when it heard of the change
	"containerID", "imageID", "startTime", "startedAt", "finishedAt", "lastState", // only its own host knows them of a pod
}

// alike leaves out of a value what hosts may show differently.
func alike(v any) any {
	switch v := v.(type) {
	case map[string]any:
		maps.DeleteFunc(v, func(key string, _ any) bool { return slices.Contains(own, key) })
		if _, isContainerStatus := v["restartCount"]; isContainerStatus {
			delete(v, "volumeMounts") // only the pod's host knows them
		}
		for key := range v {
			v[key] = alike(v[key])
		}
		if annotations, ok := v["annotations"].(map[string]any); ok && len(annotations) == 0 {
			delete(v, "annotations")
		}
	case []any:
		v = slices.DeleteFunc(v, func(e any) bool {
			condition, _ := e.(map[string]any)
			return condition["type"] == string(corev1.PodReadyToStartContainers) // only the pod's host knows it
		})
		for i := range v {
			v[i] = alike(v[i])
		}
		return v
	}
	return v
}

// deleteConditionMessages deletes the message of every condition in a value. Each host words these messages itself, and releases differ
// in their wording.
func deleteConditionMessages(v any) {
	switch v := v.(type) {
	case map[string]any:
		if v["type"] != nil && v["status"] != nil {
			delete(v, "message")
		}
		for _, field := range v {
			deleteConditionMessages(field)
		}
	case []any:
		for _, element := range v {
			deleteConditionMessages(element)
		}
	}
}

// get reads what a host answers through its socket.
func get(ctx context.Context, h *lab.Host, path string, into any) error {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", h.Socket)
	}}}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+h.Name+path, nil)
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s (%w)", path, response.Status, text, err)
	}
	return json.Unmarshal(text, into)
}

// differences names the fields in which two values differ, with what each says.
func differences(path string, a, b any) []string {
	x, ok := a.(map[string]any)
	y, both := b.(map[string]any)
	if ok && both {
		keys := maps.Clone(x)
		maps.Copy(keys, y)
		var found []string
		for _, key := range slices.Sorted(maps.Keys(keys)) {
			found = append(found, differences(path+"."+key, x[key], y[key])...)
		}
		return found
	}
	if was, is := said(a), said(b); was != is {
		return []string{fmt.Sprintf("%s: %.900s | %.900s", strings.TrimPrefix(path, "."), was, is)}
	}
	return nil
}

func said(v any) string {
	text, err := json.Marshal(v)
	if err != nil {
		return err.Error()
	}
	return string(text)
}
