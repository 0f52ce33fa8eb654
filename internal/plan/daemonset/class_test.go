package daemonset

import (
	"reflect"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/picketd/picket/internal/testkit/simtest"
)

// While no update is pending, the others change nothing.
func TestPlanNeedsNoOthers(t *testing.T) {
	omitted := 0
	simtest.Check(t, func(t *rapid.T) {
		v := viewOf(drawDS(t))
		v.Others = map[string]PeerStatus{}
		v.Common.Roster["host-00"], v.Common.Roster["host-02"] = Entry{Number: 1}, Entry{Number: 1}
		v.Digest = v.Common.Digest()
		for _, name := range []string{"host-00", "host-02"} {
			w := PeerStatus{Told: rapid.Bool().Draw(t, "told"), Failed: rapid.Bool().Draw(t, "failed")}
			if w.Told {
				w.Status = drawStatus(t)
				w.Status.Revision = rapid.SampledFrom([]string{revA, revB}).Draw(t, "its revision")
				if rapid.Bool().Draw(t, "acknowledges") {
					w.Status.View = v.Digest
				}
			}
			if w.Status.Class(v.DaemonSet, v.Revision) != ClassPending {
				v.Others[name] = w
			}
		}
		pods := drawPods(t)
		if rapid.Bool().Draw(t, "current") {
			for i := range pods {
				pods[i].Revision = v.Revision
			}
		}
		o := Observed{Pods: pods, Warm: warmed}
		if rapid.Bool().Draw(t, "in its turn") {
			o.Memory = Memory{Since: t0.Add(-time.Minute), For: v.Common.Version(), Updating: rapid.Bool().Draw(t, "updating"), Stuck: true, Broken: true}
		}
		if v.NeedsOthers(o) {
			return
		}
		omitted++
		self := Self{Node: drawNode(t)}
		all := Plan(v, self, o, t0)
		all.Awaited, all.Said.KnownBy = nil, nil // the caller adds the others if a host is late, or if a failed host counts
		v.Others = nil
		if none := Plan(v, self, o, t0); !reflect.DeepEqual(all, none) {
			t.Fatalf("with the others:\n%+v\nwithout:\n%+v", all, none)
		}
	})
	if omitted == 0 {
		t.Error("the others are always needed")
	}
}
