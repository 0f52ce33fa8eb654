package fleet

import (
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
)

// A plain host has the contents of only those ConfigMaps and Secrets that its pods reference. Package cluster withholds the
// contents (cluster.Privacy); this file gives it the rules, and the set of contents that this host needs.

// Need is how a host needs the content of a ConfigMap or Secret.
type Need int

const (
	// NeedCurrent means that the host fetches the content of each version, and stores no version without it.
	NeedCurrent Need = iota
	// NeedDenied means that a pod uses the content that the host has, and that the host gets no later content.
	NeedDenied
)

func (f *Connection) privacyRules() cluster.Privacy {
	return cluster.Privacy{
		Private: func(key string) bool {
			kind, _, _ := strings.Cut(key, "/")
			return objects.ConfigKinds[kind] || key == objects.HashKey || objects.IsSnapshotKey(key)
		},
		Door:   f.SelfIsDoor,
		Needs:  f.IsNeeded,
		Denied: f.isDenied,
		May:    func(node, key string) bool { return f.Grants(node, key) },
	}
}

// IsNeeded reports whether this host's pods reference a ConfigMap or Secret.
func (f *Connection) IsNeeded(key string) bool {
	if found := f.Needs.Load(); found != nil {
		_, needed := (*found)[key]
		return needed
	}
	o, ok := f.Store.Get(key)
	return ok && !o.Withheld
}

// isDenied implements cluster.Privacy.Denied.
func (f *Connection) isDenied(key string) bool {
	found := f.Needs.Load()
	return found != nil && (*found)[key] == NeedDenied
}

// PartialWarning implements api.Options.Partial.
func (f *Connection) PartialWarning(resource schema.GroupResource) string {
	if f.SelfIsDoor() || (resource != objects.ResourceConfigMaps && resource != objects.ResourceSecrets) {
		return ""
	}
	return fmt.Sprintf("%s is a plain host and has only the %s that its pods use; to list all, run the command on a door", f.Settings.Node, resource.Resource)
}
