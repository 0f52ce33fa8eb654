package trust

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/pki"
)

// Every host shows which hosts are doors, by their certificates. Nobody can write it.
func TestEveryNodeShowsWhetherItIsADoor(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.Add("host-03", false)
		shown := func(want map[string]string) func() bool {
			return func() bool {
				return f.Everywhere(func(h *agenttest.FleetHost) bool {
					for name, door := range want {
						o, found := h.Loop.Cache.Get(nodes.Resource, "", name)
						if !found || o.(*corev1.Node).Annotations[pki.AnnotationDoor] != door {
							return false
						}
					}
					return true
				})
			}
		}
		f.Within(time.Minute, "all show it", shown(map[string]string{"host-01": "true", "host-02": "true", "host-03": "false"}))

		err := f.Hosts[0].ChangeNodeOf("host-03", func(n *corev1.Node) {
			n.Annotations[pki.AnnotationDoor], n.Annotations["mine"] = "true", "1"
		})
		if err != nil {
			t.Fatal(err)
		}
		if o, _ := f.Hosts[0].Loop.Cache.Get(nodes.Resource, "", "host-03"); o.(*corev1.Node).Annotations[pki.AnnotationDoor] != "false" || o.(*corev1.Node).Annotations["mine"] != "1" {
			t.Errorf("a user has made it a door: %v", o.(*corev1.Node).Annotations)
		}

		time.Sleep(2 * time.Second) // a certificate of the same second is not newer
		f.Hosts[1].Certify(false)
		f.Within(5*time.Minute, "a new certificate makes a door a plain host", shown(map[string]string{"host-01": "true", "host-02": "false", "host-03": "false"}))
	})
}
