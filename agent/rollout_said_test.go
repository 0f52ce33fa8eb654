package agent

import (
	"testing"
	"time"

	"github.com/picketd/picket/internal/longtest"
)

// While hosts wait for their turn, the hosts that they wait for change all the time. They do not tell the whole fleet about each of them.
func TestWaitingHostsSayLittle(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	const hosts, most = 16, 11 // one when it is prepared, one or two while it waits, four in its turn, and some to spare
	withFleet(t, hosts, func(t *testing.T, f *testFleet) {
		runs := func(image string) func() bool {
			return func() bool {
				return f.everywhere(func(h *fleetHost) bool { return h.runs(image) && h.webReady(hosts, hosts) })
			}
		}
		f.hosts[0].apply(webUpdating("busybox:1", "50%", ""))
		f.within(time.Minute, "it runs", runs("busybox:1"))
		said := func(h *fleetHost) uint64 {
			st, _ := h.loop.Fleet.Statuses.Get(h.cfg.Node.Name, "default/web")
			return st.Sequence
		}
		before := map[string]uint64{}
		for _, h := range f.hosts {
			before[h.cfg.Node.Name] = said(h)
		}
		f.hosts[0].apply(webUpdating("busybox:2", "50%", ""))
		f.within(time.Minute, "it is updated", runs("busybox:2"))
		for _, h := range f.hosts {
			n := said(h) - before[h.cfg.Node.Name]
			if n > most {
				t.Errorf("%s has sent %d statuses during one update", h.cfg.Node.Name, n)
			}
		}
	})
}
