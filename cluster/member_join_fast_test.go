package cluster

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/picketd/picket/cluster/clustertest"
)

// A host that was cut off for a short time is back soon after the cut ends, for all others and for itself.
func TestACutOffHostIsBackSoon(t *testing.T) {
	inFleet(t, 1, func(t *testing.T, f *testFleet) {
		random := rand.New(rand.NewPCG(1, 2))
		f.net.SetFaults(clustertest.Faults{Delay: 200 * time.Microsecond, Jitter: 300 * time.Microsecond})
		hosts := f.addMany(3)
		f.within(settles, "all agree", func() bool { return agree(hosts...) })
		var took []time.Duration
		for range 20 {
			time.Sleep(10*time.Second + time.Duration(random.Int64N(int64(5*time.Second))))
			cut := hosts[random.IntN(len(hosts))]
			others := slices.DeleteFunc(slices.Clone(hosts), func(h *testHost) bool { return h == cut })
			f.net.Partition([]string{cut.name}, names(others))
			f.within(settles, "it is lost", func() bool { return !others[0].m.members.isAlive(cut.name) })
			time.Sleep(time.Duration(random.Int64N(int64(10 * time.Second))))
			f.net.Heal()
			took = append(took, f.within(settles, "all agree again", func() bool { return agree(hosts...) }))
		}
		slices.Sort(took)
		t.Logf("back after %v (median), %v (max)", took[10], took[19])
		if took[19] > time.Second { // the rejoin loop alone needs up to twice as long
			t.Error("too late")
		}
	})
}
