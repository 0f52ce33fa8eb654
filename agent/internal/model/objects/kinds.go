package objects

import (
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/text/shortlist"
)

// Resources maps the kinds that the store keeps to the resources that the API serves.
var Resources = manifest.Resources()

// Resources that the agent refers to by name.
var (
	ResourceRevisions  = schema.GroupResource{Group: "apps", Resource: "controllerrevisions"}
	ResourceDaemonSets = Resources[manifest.KindDaemonSet]
	ResourceJobs       = Resources[manifest.KindJob]
	ResourceConfigMaps = Resources[manifest.KindConfigMap]
	ResourceSecrets    = Resources[manifest.KindSecret]

	ResourceRuntimeClasses = Resources[manifest.KindRuntimeClass]
	ResourceServices       = Resources[manifest.KindService]
	ResourceServiceCIDRs   = Resources[manifest.KindServiceCIDR]
)

// ConfigKinds are the kinds whose version hash depends only on their content, because it decides whether pods restart.
var ConfigKinds = map[string]bool{manifest.KindConfigMap: true, manifest.KindSecret: true}

// ListKeys lists the first keys, and counts the others.
func ListKeys(keys []string) string {
	const most = 3
	return shortlist.Sentence.Join(keys, most)
}

// IsUserObject reports whether the object exists and is of a kind that users write.
func IsUserObject(o cluster.Object) bool { return IsUserKey(o.Key) && !o.Deleted }

// IsUserKey reports whether a key is of a kind that users write. Only lost writes of such objects are merged.
func IsUserKey(key string) bool {
	ref, err := RefOf(key)
	_, kept := Resources[ref.Kind]
	return err == nil && kept
}
