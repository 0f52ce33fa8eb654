package trust

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/pki"
)

// Any host answers whether a new gossip key has reached all of them.
func TestEveryNodeShowsItsGossipKeys(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		h, other := f.Hosts[0], f.Hosts[1]
		dir := t.TempDir()
		keys, err := pki.FirstGossipKey(dir, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		for _, h := range f.Hosts {
			h.Kill()
			h.Config.Cluster.GossipKeys = filepath.Join(dir, pki.FileGossipKeys)
		}
		for _, h := range f.Hosts {
			h.Boot()
		}
		shown := func() string {
			o, found := other.Loop.Cache.Get(nodes.Resource, "", "host-01")
			if !found {
				return ""
			}
			return o.(*corev1.Node).Annotations[pki.AnnotationGossipKeys]
		}
		f.Within(time.Minute, "the other host shows the key", func() bool { return shown() == keys.Fingerprints()[0] })

		if keys, err = pki.AddGossipKey(dir, time.Now()); err != nil {
			t.Fatal(err)
		}
		a := h.Agent()
		if _, err := a.Reload(h.Config); err != nil {
			t.Fatal(err)
		}
		f.Within(time.Minute, "it shows both keys", func() bool { return shown() == strings.Join(keys.Fingerprints(), ",") })

		// What a user writes there is not kept: it would hide what the host uses.
		err = h.Do(func() error {
			node := h.Loop.Node.Current.DeepCopy()
			node.Annotations["mine"] = "1"
			section, err := h.Loop.Node.UserSection(node, h.Node())
			if len(section.Annotations) != 1 {
				t.Errorf("a user has written %v", section.Annotations)
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
	})
}
