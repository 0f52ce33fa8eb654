package agent

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/spec/podspec"
)

func (h *fleetHost) rootCA() string {
	o, _ := h.loop.Cache.Get(objects.ResourceConfigMaps, "default", podspec.RootCAConfigMap)
	return o.(*corev1.ConfigMap).Data[corev1.ServiceAccountRootCAKey]
}

// An export of a fleet has the CA of one door, with which pods on other hosts could not verify their API.
func TestStoredRootCA(t *testing.T) {
	withLeasePods(t, 2, "get", func(t *testing.T, f *testFleet) {
		door, other := f.hosts[0], f.hosts[1]
		for _, c := range []struct{ stored, want string }{{door.rootCA(), other.rootCA()}, {"of the user", "of the user"}} {
			door.apply(fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: %s}, data: {ca.crt: %q}}", podspec.RootCAConfigMap, c.stored))
			if time.Sleep(5 * time.Second); other.rootCA() != c.want {
				t.Errorf("the other door has %q, want %q", other.rootCA(), c.want)
			}
		}
	})
}
