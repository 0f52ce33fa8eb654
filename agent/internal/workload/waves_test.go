package workload

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/testkit/longtest"
)

func TestUpdateInWaves(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 5, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(5)
		f.Hosts[1].Apply(agenttest.WebUpdating("busybox:2", "2", agenttest.Waved))
		took, order := f.RollsOut(20*time.Second, "busybox:2", 2)
		t.Logf("%s: %v", took, order)
		if len(order) != 5 || order[0] != "host-03" || !slices.Contains(order[1:3], "host-01") || !slices.Contains(order[1:3], "host-05") {
			t.Errorf("%v", order)
		}
	})
}

// A version without waves leaves the stored stage as it is, and host-01 is still in its turn when the waves return.
func TestResumedWaveWaitsForTurnsOfOtherWaves(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		other, door, canary := f.Hosts[0], f.Hosts[1], f.Hosts[2]
		held := agenttest.WebUpdating("busybox:2", "2", `picket.io/waves: "kubernetes.io/hostname=host-03", picket.io/wave-soak: Hold`)
		f.RunWeb(3)
		door.Apply(held)
		f.Within(time.Minute, "the canary is updated", func() bool { return canary.Runs("busybox:2") && canary.Own().Available })
		other.Fake.SetFail("start web", errors.New("no such file"))
		door.Apply(agenttest.WebUpdating("busybox:3", "2", ""))
		f.Within(time.Minute, "only host-01 is left", func() bool { return canary.Runs("busybox:3") && canary.Own().Available && other.Own().Updating })
		door.Apply(held)
		if door.After(30 * time.Second); !other.Own().Updating || !canary.Runs("busybox:3") {
			t.Fatalf("the canary has the status %+v beside %+v", canary.Own(), other.Own())
		}
		other.Fake.SetFail("start web", nil)
		f.Within(10*time.Minute, "the wave continues", func() bool { return canary.Runs("busybox:2") })
	})
}

// The first wave has a soak time, the second one ends by a user.
func TestWavesSoakAndHold(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithFleet(t, 5, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(5)
		f.Hosts[1].Apply(agenttest.WebUpdating("busybox:2", "2", agenttest.Waved+`, picket.io/wave-soak: "10m, Hold"`))
		updated := func(n int) func() bool {
			return func() bool {
				count := 0
				for _, h := range f.Hosts {
					if h.Runs("busybox:2") && h.Own().Available {
						count++
					}
				}
				return count == n
			}
		}
		f.Within(20*time.Second, "the canary has it", func() bool { return f.Hosts[2].Runs("busybox:2") && updated(1)() })
		time.Sleep(9 * time.Minute)
		if !updated(1)() {
			t.Fatal("the soak time was not kept")
		}
		for _, h := range f.Hosts {
			waves := h.Loop.Progress.WavePositions.List()
			if len(waves) != 1 || waves[0].Wave != 1 || waves[0].State != reasons.Soaking || time.Until(waves[0].Until) > time.Minute {
				t.Errorf("%s has metrics of %+v", h.Loop.Node.Name, waves)
			}
		}
		shown := f.Hosts[0].DaemonSet("web").Generation
		if _, err := f.Hosts[0].PromoteIf(api.Promotion{Generation: shown - 1}); err == nil || !strings.Contains(err.Error(), "the DaemonSet has changed") {
			t.Error(err)
		}
		if !updated(1)() {
			t.Error("it was promoted as a generation that it has no more")
		}
		if _, err := f.Hosts[0].PromoteIf(api.Promotion{Generation: shown}); err != nil {
			t.Error(err)
		}
		f.Within(time.Minute, "the second wave has it", updated(3))
		time.Sleep(time.Hour)
		if !updated(3)() {
			t.Fatal("nobody let it go on")
		}
		done, err := f.Hosts[4].Promote(false)
		if err != nil || !strings.Contains(done, "wave 2 of 3") {
			t.Errorf("%q, %v", done, err)
		}
		f.RollsOut(time.Minute, "busybox:2", 2)
		if _, err := f.Hosts[4].Promote(false); err == nil || !strings.Contains(err.Error(), "all hosts already run the current revision") {
			t.Error(err)
		}
		if waves := f.Hosts[4].Loop.Progress.WavePositions.List(); len(waves) > 0 {
			t.Errorf("after the update there are metrics of %+v", waves)
		}
	})
}

// A canary that does not become available, or cannot even make its pod, keeps the revision from all others, and the fleet goes back.
func TestABadCanary(t *testing.T) {
	longtest.SkipIfShort(t)
	for image, fails := range map[string]string{"busybox:2": "start web", "busybox:none": "image busybox:none"} {
		agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
			f.RunWeb(3)
			f.Hosts[1].Fake.SetFail(fails, errors.New("it does not work"))
			f.Hosts[0].Apply(agenttest.WebUpdating(image, "3", `picket.io/waves: "kubernetes.io/hostname=host-02", picket.io/progress-deadline: "60", picket.io/on-failure: Rollback`))
			f.Within(5*time.Minute, "it is rolled back", func() bool {
				for _, i := range []int{0, 2} {
					if f.Hosts[i].Runs(image) {
						t.Fatal("the next wave has it")
					}
				}
				return f.Everywhere(func(h *agenttest.FleetHost) bool {
					return h.DaemonSet("web").Spec.Template.Spec.Containers[0].Image == "busybox:1"
				})
			})
			f.Hosts[1].Fake.SetFail(fails, nil)
			f.RollsOut(time.Minute, "busybox:1", 3)
		})
	}
}

// A host that is lost before its wave holds nobody up. One that is lost in it is waited for.
func TestAHostIsLostInAnUpdateInWaves(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 5, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(5)
		slow := strings.Replace(agenttest.WebUpdating("busybox:2", "2", agenttest.Waved), "spec:\n", "spec:\n  minReadySeconds: 20\n", 1)
		f.Hosts[1].Apply(slow)
		f.Within(20*time.Second, "the canary updates", func() bool { return f.Hosts[2].Own().Updating })
		f.Hosts[4].Kill() // of the second wave
		f.Within(time.Minute, "the second wave begins without it", func() bool { return f.Hosts[0].Own().Updating && f.StatusesArrived() })
		f.Hosts[0].Kill()
		time.Sleep(time.Minute)
		if f.Hosts[1].Runs("busybox:2") || f.Hosts[3].Runs("busybox:2") {
			t.Fatal("the last wave has begun")
		}
		f.Hosts[0].Boot()
		f.Within(2*time.Minute, "the last wave has it", func() bool { return f.Hosts[1].Runs("busybox:2") && f.Hosts[3].Runs("busybox:2") })
		f.Hosts[4].Boot()
		f.RollsOut(2*time.Minute, "busybox:2", 2)
	})
}

// A host that loses its pod before its wave gets the revision that ran everywhere.
func TestAPodThatIsLostBeforeItsWave(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		f.Hosts[0].Apply(agenttest.WebUpdating("busybox:2", "1", `picket.io/waves: "kubernetes.io/hostname=host-02", picket.io/wave-soak: "Hold"`))
		f.Within(20*time.Second, "the canary has it", func() bool { return f.Hosts[1].Runs("busybox:2") && f.Hosts[1].Own().Available })
		before := f.Hosts[2].OwnPod()
		if err := f.Hosts[2].Delete(pods.Resource, "default", before.Name); err != nil {
			t.Fatal(err)
		}
		f.Within(time.Minute, "it is made again as it was", func() bool {
			return f.Hosts[2].Runs("busybox:1") && f.Hosts[2].Own().Available && f.Hosts[2].OwnPod().UID != before.UID
		})
		if code := f.Hosts[2].Own().Code; code != daemonset.CodeWave {
			t.Errorf("%s", code)
		}
		if own := f.Hosts[2].Own(); !strings.HasSuffix(own.Reason, "this host is in wave "+strings.Replace(own.Detail, "/", " of ", 1)) {
			t.Errorf("the host explains its wave in other words than other hosts do: %s", own.Reason)
		}
	})
}

// After an update no host falls back to an older revision, and nobody is asked about one that joins or returns.
func TestAFinishedUpdateInWaves(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		f.Hosts[0].Apply(agenttest.WebUpdating("busybox:2", "1", `picket.io/waves: "kubernetes.io/hostname=host-03; disktype=ssd", picket.io/wave-soak: "0s, Hold"`))
		f.RollsOut(20*time.Second, "busybox:2", 1)
		first := f.Hosts[2]
		if err := first.Delete(pods.Resource, "default", first.OwnPod().Name); err != nil {
			t.Fatal(err)
		}
		f.Add("host-04", true)
		f.RollsOut(time.Minute, "busybox:2", 1)
		f.Hosts[1].Kill()
		f.Hosts[0].Apply(agenttest.WebUpdating("busybox:3", "1", `picket.io/waves: "kubernetes.io/hostname=host-03; disktype=ssd"`))
		f.RollsOut(time.Minute, "busybox:3", 1)
		f.Hosts[1].Boot()
		f.RollsOut(time.Minute, "busybox:3", 1)
	})
}

// A host that does not run the DaemonSet, and one that was shut down before its wave, hold nobody up when they are gone.
func TestHostsAreGoneBeforeTheirWave(t *testing.T) {
	agenttest.WithFleet(t, 5, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(5)
		text := agenttest.WebUpdating("busybox:2", "1", `picket.io/waves: "kubernetes.io/hostname=host-03", picket.io/wave-soak: "Hold"`)
		text = strings.Replace(text, "hostNetwork: true", "hostNetwork: true\n      affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: "+
			"[{matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [host-05]}]}]}}}", 1)
		f.Hosts[0].Apply(text)
		f.Within(20*time.Second, "the canary has it", func() bool {
			return f.Hosts[2].Runs("busybox:2") && f.Hosts[2].Own().Available && len(f.Hosts[4].Running()) == 0
		})
		time.Sleep(time.Minute)
		f.Hosts[4].Kill()
		off := f.Hosts[3]
		if err := off.Delete(pods.Resource, "default", off.OwnPod().Name); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Millisecond)
		off.Kill()
		time.Sleep(time.Minute)
		if _, err := f.Hosts[0].Promote(false); err != nil {
			t.Fatal(err)
		}
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

// The door that wrote the stage is deleted: the update stays where it is.
func TestTheDoorThatBeganAWaveIsDeleted(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 5, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(5)
		f.Hosts[3].Apply(agenttest.WebUpdating("busybox:2", "1", agenttest.Waved+`, picket.io/wave-soak: "Hold"`))
		f.Within(20*time.Second, "the canary has it", func() bool {
			return f.Hosts[2].Runs("busybox:2") && f.Hosts[2].Own().Available && f.StatusesArrived()
		})
		if _, err := f.Hosts[3].Promote(false); err != nil {
			t.Fatal(err)
		}
		second := func() bool {
			return f.Hosts[0].Runs("busybox:2") && f.Hosts[4].Runs("busybox:2") && f.Hosts[4].Own().Available
		}
		f.Within(time.Minute, "the second wave has it", second)
		if err := f.Hosts[0].Delete(nodes.Resource, "", "host-04"); err != nil {
			t.Fatal(err)
		}
		f.Within(time.Minute, "it is out", func() bool { return len(f.Hosts[3].Running()) == 0 })
		time.Sleep(5 * time.Minute)
		if !second() {
			t.Error("the second wave has another revision")
		}
		done, err := f.Hosts[1].Promote(false)
		if err != nil || !strings.Contains(done, "the last wave is next") {
			t.Errorf("%q, %v", done, err)
		}
		f.Within(time.Minute, "the last wave has it", func() bool { return f.Hosts[1].Runs("busybox:2") })
	})
}
