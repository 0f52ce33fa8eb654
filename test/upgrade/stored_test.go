//go:build upgrade

package upgrade

import (
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// storedKinds are those that every release stores.
const storedKinds = "daemonsets,controllerrevisions,configmaps,secrets,services,serviceaccounts,roles,rolebindings,clusterroles," +
	"clusterrolebindings,nodes"

// storedFields are written by users, or identify an object.
var storedFields = []string{
	"metadata.uid", "metadata.generation", "metadata.labels.kept", "metadata.labels.step", "revision", "rules", "subjects", "data",
	"spec.template.spec.containers", "spec.template.spec.volumes", "spec.selector", "spec.ports", "spec.taints",
}

// stored returns the storedFields of the first host's objects, by kind and name.
func (f *fleet) stored() map[string]any {
	f.T.Helper()
	var list unstructured.UnstructuredList
	f.Must(list.UnmarshalJSON([]byte(f.Run(f.Hosts[0], "", "get", storedKinds, "-o", "json"))))

	objects := map[string]any{}
	for _, o := range list.Items {
		if isHostsOwn(o.GetKind(), o.GetName()) {
			continue
		}
		fields := map[string]any{}
		for _, path := range storedFields {
			fields[path], _, _ = unstructured.NestedFieldNoCopy(o.Object, strings.Split(path, ".")...) // nil for a field of another kind
		}
		objects[o.GetKind()+"/"+o.GetName()] = fields
	}
	return objects
}
