package host

import (
	"slices"
	"testing"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// Two hosts whose pods could have the same names give them different numbers.
func TestPodNamesOfHostsThatShareThem(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		first := h.OnlyPod()
		if err := h.Do(func() error {
			d, hash, mate := h.Loop.Specs.EntryOf(pods.Owner(first)), first.Labels["controller-revision-hash"], "host-59050"
			h.Loop.Hosts.RosterNames = []string{h.Config.Node.Name, mate}
			theirs := daemonset.NewNameShare(mate, h.Loop.Hosts.RosterNames)
			var numbers []uint64
			next := h.Loop.LocalPods.PodNumber
			h.Loop.LocalPods.PodNumber = func() uint64 { numbers = append(numbers, next()); return numbers[len(numbers)-1] }
			for range 5 {
				if _, err := h.Loop.LocalPods.NewPod(d, hash); err != nil {
					return err
				}
				if n := numbers[len(numbers)-1]; theirs.Has(n) {
					t.Errorf("a pod has the number %d, which %s may use", n, mate)
				}
			}
			if !slices.ContainsFunc(numbers, theirs.Has) {
				t.Errorf("%s shares no names with this host", mate)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	})
}
