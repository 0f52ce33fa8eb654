package agent

import (
	"slices"
	"testing"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/model/pods"
)

// Two hosts whose pods could have the same names give them different numbers.
func TestPodNamesOfHostsThatShareThem(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", ""))
		first := h.onlyPod()
		if err := h.do(func() error {
			d, hash, mate := h.loop.specs.EntryOf(pods.Owner(first)), first.Labels["controller-revision-hash"], "host-59050"
			h.loop.hosts.RosterNames = []string{h.cfg.Node.Name, mate}
			theirs := daemonset.NewNameShare(mate, h.loop.hosts.RosterNames)
			var numbers []uint64
			next := h.loop.localPods.PodNumber
			h.loop.localPods.PodNumber = func() uint64 { numbers = append(numbers, next()); return numbers[len(numbers)-1] }
			for range 5 {
				if _, err := h.loop.localPods.NewPod(d, hash); err != nil {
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
