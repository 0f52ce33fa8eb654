package store

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/spec/podspec"
)

func rootCA(h *agenttest.FleetHost) string {
	o, _ := h.Loop.Cache.Get(objects.ResourceConfigMaps, "default", podspec.RootCAConfigMap)
	return o.(*corev1.ConfigMap).Data[corev1.ServiceAccountRootCAKey]
}

// An export of a fleet has the CA of one door, with which pods on other hosts could not verify their API.
func TestStoredRootCA(t *testing.T) {
	agenttest.WithLeasePods(t, 2, "get", func(t *testing.T, f *agenttest.Fleet) {
		door, other := f.Hosts[0], f.Hosts[1]
		for _, c := range []struct{ stored, want string }{{rootCA(door), rootCA(other)}, {"of the user", "of the user"}} {
			door.Apply(fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: %s}, data: {ca.crt: %q}}", podspec.RootCAConfigMap, c.stored))
			if time.Sleep(5 * time.Second); rootCA(other) != c.want {
				t.Errorf("the other door has %q, want %q", rootCA(other), c.want)
			}
		}
	})
}
