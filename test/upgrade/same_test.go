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

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/cluster/pki"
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
				if r.Kind == "Pod" {
					deleteNewPodFields(o.Object)
				}
				objects[o.GetNamespace()+"/"+o.GetName()] = alike(o.Object)
			}
			all[path+"/"+r.Name] = objects
		}
	}
	return all, nil
}

// deleteNewPodFields deletes the generations and the zone of a pod, which no release below level 7 shows. It also deletes the annotation
// that records the zone: this source hides it, but a host that went back to an earlier release shows it for the pods that it has kept.
func deleteNewPodFields(pod map[string]any) {
	unstructured.RemoveNestedField(pod, "metadata", "annotations", daemonset.AnnotationCopied)
	unstructured.RemoveNestedField(pod, "metadata", "labels", corev1.LabelTopologyZone)
	unstructured.RemoveNestedField(pod, "metadata", "generation")
	status, _ := pod["status"].(map[string]any)
	delete(status, "observedGeneration")
	conditions, _ := status["conditions"].([]any)
	for _, c := range conditions {
		condition, _ := c.(map[string]any)
		delete(condition, "observedGeneration")
	}
}

// isHostsOwn reports whether each host publishes the object itself. No release below level 7 does.
func isHostsOwn(kind, name string) bool {
	return kind == "ServiceAccount" && name == "default" || kind == "ConfigMap" && name == "kube-root-ca.crt"
}

// listsOnlyLocalPods reports whether an object has the endpoints of the Service inert. Its pods are on the pod network and the fleet has no
// pod ranges, so each host lists only its own pod (docs/services.md). checkEndpoints verifies that.
func listsOnlyLocalPods(o *unstructured.Unstructured) bool {
	return o.GetKind() == "Endpoints" && o.GetName() == "inert" || o.GetLabels()[discoveryv1.LabelServiceName] == "inert"
}

// checkEndpoints checks the hosts that serve endpoints: they list the pods with hostNetwork of all hosts, whatever release these hosts run,
// and only their own pod on the pod network.
func (f *fleet) checkEndpoints() {
	f.T.Helper()
	var all []string
	for _, h := range f.Hosts {
		all = append(all, h.Name)
	}
	for _, h := range f.Hosts {
		if !f.runs[h].has(fleetlevel.Level7) {
			continue
		}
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
	"declaredFeatures",                                      // earlier releases do not show it
	"clusterIP", "internalTrafficPolicy", "sessionAffinity", // the first release has no defaults for Services
	// The first release does not show what another host reports of its keys and certificates.
	pki.AnnotationGossipKeys, pki.AnnotationAuthorities, pki.AnnotationCertifiedBy, pki.AnnotationDoor,
}

// alike leaves out of a value what hosts may show differently.
func alike(v any) any {
	switch v := v.(type) {
	case map[string]any:
		maps.DeleteFunc(v, func(key string, _ any) bool { return slices.Contains(own, key) })
		if _, isContainerStatus := v["restartCount"]; isContainerStatus { // no release below level 7 shows these
			delete(v, "allocatedResources")
			delete(v, "resources")
			delete(v, "volumeMounts")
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
			// Only the pod's host knows the first. The first release does not show the second, which a door may write before it has seen
			// that a host of that release is alive.
			return condition["type"] == string(corev1.PodReadyToStartContainers) || condition["type"] == string(daemonset.ConditionImages)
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
