package agent

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster/pki"
)

// Any host answers whether a new gossip key has reached all of them.
func TestEveryNodeShowsItsGossipKeys(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		h, other := f.hosts[0], f.hosts[1]
		dir := t.TempDir()
		keys, err := pki.FirstGossipKey(dir, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		for _, h := range f.hosts {
			h.kill()
			h.cfg.Cluster.GossipKeys = filepath.Join(dir, pki.FileGossipKeys)
		}
		for _, h := range f.hosts {
			h.boot()
		}
		shown := func() string {
			o, found := other.loop.Cache.Get(nodes.Resource, "", "host-01")
			if !found {
				return ""
			}
			return o.(*corev1.Node).Annotations[pki.AnnotationGossipKeys]
		}
		f.within(time.Minute, "the other host shows the key", func() bool { return shown() == keys.Fingerprints()[0] })

		if keys, err = pki.AddGossipKey(dir, time.Now()); err != nil {
			t.Fatal(err)
		}
		a := h.agent()
		if _, err := a.Reload(h.cfg); err != nil {
			t.Fatal(err)
		}
		f.within(time.Minute, "it shows both keys", func() bool { return shown() == strings.Join(keys.Fingerprints(), ",") })

		// What a user writes there is not kept: it would hide what the host uses.
		err = h.do(func() error {
			node := h.loop.Node.Current.DeepCopy()
			node.Annotations["mine"] = "1"
			section, err := h.loop.Node.UserSection(node, h.node())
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
