package agent

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster/pki"
)

// Every host shows which hosts are doors, by their certificates. Nobody can write it.
func TestEveryNodeShowsWhetherItIsADoor(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.add("host-03", false)
		shown := func(want map[string]string) func() bool {
			return func() bool {
				return f.everywhere(func(h *fleetHost) bool {
					for name, door := range want {
						o, found := h.loop.Cache.Get(nodes.Resource, "", name)
						if !found || o.(*corev1.Node).Annotations[pki.AnnotationDoor] != door {
							return false
						}
					}
					return true
				})
			}
		}
		f.within(time.Minute, "all show it", shown(map[string]string{"host-01": "true", "host-02": "true", "host-03": "false"}))

		err := f.hosts[0].changeNodeOf("host-03", func(n *corev1.Node) {
			n.Annotations[pki.AnnotationDoor], n.Annotations["mine"] = "true", "1"
		})
		if err != nil {
			t.Fatal(err)
		}
		if o, _ := f.hosts[0].loop.Cache.Get(nodes.Resource, "", "host-03"); o.(*corev1.Node).Annotations[pki.AnnotationDoor] != "false" || o.(*corev1.Node).Annotations["mine"] != "1" {
			t.Errorf("a user has made it a door: %v", o.(*corev1.Node).Annotations)
		}

		time.Sleep(2 * time.Second) // a certificate of the same second is not newer
		f.hosts[1].certify(false)
		f.within(5*time.Minute, "a new certificate makes a door a plain host", shown(map[string]string{"host-01": "true", "host-02": "false", "host-03": "false"}))
	})
}
