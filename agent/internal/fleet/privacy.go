package fleet

import (
	"fmt"
	"strings"
	"sync/atomic"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/cluster"
)

// From fleetlevel.Guarded on, a host that is no door has the contents of those ConfigMaps and Secrets only that its pods name. Package
// cluster keeps them apart (cluster.Privacy); this file decides which host needs which.

// needs holds the keys of the ConfigMaps and Secrets that this host's pods name. It is nil until the loop has found them: then the host
// keeps what it has.
type needs struct {
	atomic.Pointer[map[string]bool]
}

func (f *Connection) privacyRules() cluster.Privacy {
	return cluster.Privacy{
		Private: func(key string) bool {
			kind, _, _ := strings.Cut(key, "/")
			return (objects.ConfigKinds[kind] || key == objects.HashKey) && f.IsProtected()
		},
		Door:  f.SelfIsDoor,
		Needs: f.IsNeeded,
		May:   func(node, key string) bool { return f.Grants(node, key) },
	}
}

// IsNeeded reports whether this host's pods name a ConfigMap or Secret.
func (f *Connection) IsNeeded(key string) bool {
	if found := f.Needs.Load(); found != nil {
		return (*found)[key]
	}
	o, ok := f.Store.Get(key)
	return ok && !o.Withheld
}

// PartialWarning implements api.Options.Partial.
func (f *Connection) PartialWarning(resource schema.GroupResource) string {
	if f.SelfIsDoor() || !f.IsProtected() || resource != objects.ResourceConfigMaps && resource != objects.ResourceSecrets {
		return ""
	}
	return fmt.Sprintf("%s is no door and has only the %s that its pods name; ask a door for all", f.Settings.Node, resource.Resource)
}
