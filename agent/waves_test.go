package agent

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// waved has host-03 as the canary and host-05 and host-01 next; host-02 and host-04 are the rest.
const waved = `picket.io/waves: "kubernetes.io/hostname=host-03; kubernetes.io/hostname in (host-05, host-01)"`

// promote ends the open wave.
func (h *fleetHost) promote(all bool) (string, error) { return h.promoteIf(api.Promotion{All: all}) }

func (h *fleetHost) promoteIf(p api.Promotion) (string, error) {
	return (&backend{loop: h.loop}).Promote(h.t.Context(), web, p, "ana")
}

func TestUpdateInWaves(t *testing.T) {
	longtest.SkipIfShort(t)
	withFleet(t, 5, func(t *testing.T, f *testFleet) {
		f.runWeb(5)
		f.hosts[1].apply(webUpdating("busybox:2", "2", waved))
		took, order := f.rollsOut(20*time.Second, "busybox:2", 2)
		t.Logf("%s: %v", took, order)
		if len(order) != 5 || order[0] != "host-03" || !slices.Contains(order[1:3], "host-01") || !slices.Contains(order[1:3], "host-05") {
			t.Errorf("%v", order)
		}
	})
}

// A version without waves leaves the stored stage as it is, and host-01 is still in its turn when the waves return.
func TestResumedWaveWaitsForTurnsOfOtherWaves(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		other, door, canary := f.hosts[0], f.hosts[1], f.hosts[2]
		held := webUpdating("busybox:2", "2", `picket.io/waves: "kubernetes.io/hostname=host-03", picket.io/wave-soak: Hold`)
		f.runWeb(3)
		door.apply(held)
		f.within(time.Minute, "the canary is updated", func() bool { return canary.runs("busybox:2") && canary.own().Available })
		other.fake.SetFail("start web", errors.New("no such file"))
		door.apply(webUpdating("busybox:3", "2", ""))
		f.within(time.Minute, "only host-01 is left", func() bool { return canary.runs("busybox:3") && canary.own().Available && other.own().Updating })
		door.apply(held)
		if door.after(30 * time.Second); !other.own().Updating || !canary.runs("busybox:3") {
			t.Fatalf("the canary has the status %+v beside %+v", canary.own(), other.own())
		}
		other.fake.SetFail("start web", nil)
		f.within(10*time.Minute, "the wave continues", func() bool { return canary.runs("busybox:2") })
	})
}

// The first wave has a soak time, the second one ends by a user.
func TestWavesSoakAndHold(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withFleet(t, 5, func(t *testing.T, f *testFleet) {
		f.runWeb(5)
		f.hosts[1].apply(webUpdating("busybox:2", "2", waved+`, picket.io/wave-soak: "10m, Hold"`))
		updated := func(n int) func() bool {
			return func() bool {
				count := 0
				for _, h := range f.hosts {
					if h.runs("busybox:2") && h.own().Available {
						count++
					}
				}
				return count == n
			}
		}
		f.within(20*time.Second, "the canary has it", func() bool { return f.hosts[2].runs("busybox:2") && updated(1)() })
		time.Sleep(9 * time.Minute)
		if !updated(1)() {
			t.Fatal("the soak time was not kept")
		}
		for _, h := range f.hosts {
			waves := h.loop.progress.WavePositions.List()
			if len(waves) != 1 || waves[0].Wave != 1 || waves[0].State != daemonset.WaveSoaking || time.Until(waves[0].Until) > time.Minute {
				t.Errorf("%s has metrics of %+v", h.loop.Node.Name, waves)
			}
		}
		shown := f.hosts[0].daemonSet("web").Generation
		if _, err := f.hosts[0].promoteIf(api.Promotion{Generation: shown - 1}); err == nil || !strings.Contains(err.Error(), "the DaemonSet has changed") {
			t.Error(err)
		}
		if !updated(1)() {
			t.Error("it was promoted as a generation that it has no more")
		}
		if _, err := f.hosts[0].promoteIf(api.Promotion{Generation: shown}); err != nil {
			t.Error(err)
		}
		f.within(time.Minute, "the second wave has it", updated(3))
		time.Sleep(time.Hour)
		if !updated(3)() {
			t.Fatal("nobody let it go on")
		}
		done, err := f.hosts[4].promote(false)
		if err != nil || !strings.Contains(done, "wave 2 of 3") {
			t.Errorf("%q, %v", done, err)
		}
		f.rollsOut(time.Minute, "busybox:2", 2)
		if _, err := f.hosts[4].promote(false); err == nil || !strings.Contains(err.Error(), "all hosts already run the current revision") {
			t.Error(err)
		}
		if waves := f.hosts[4].loop.progress.WavePositions.List(); len(waves) > 0 {
			t.Errorf("after the update there are metrics of %+v", waves)
		}
	})
}

// A canary that does not become available, or cannot even make its pod, keeps the revision from all others, and the fleet goes back.
func TestABadCanary(t *testing.T) {
	longtest.SkipIfShort(t)
	for image, fails := range map[string]string{"busybox:2": "start web", "busybox:none": "image busybox:none"} {
		withFleet(t, 3, func(t *testing.T, f *testFleet) {
			f.runWeb(3)
			f.hosts[1].fake.SetFail(fails, errors.New("it does not work"))
			f.hosts[0].apply(webUpdating(image, "3", `picket.io/waves: "kubernetes.io/hostname=host-02", picket.io/progress-deadline: "60", picket.io/on-failure: Rollback`))
			f.within(5*time.Minute, "it is rolled back", func() bool {
				for _, i := range []int{0, 2} {
					if f.hosts[i].runs(image) {
						t.Fatal("the next wave has it")
					}
				}
				return f.everywhere(func(h *fleetHost) bool {
					return h.daemonSet("web").Spec.Template.Spec.Containers[0].Image == "busybox:1"
				})
			})
			f.hosts[1].fake.SetFail(fails, nil)
			f.rollsOut(time.Minute, "busybox:1", 3)
		})
	}
}

// A host that is lost before its wave holds nobody up. One that is lost in it is waited for.
func TestAHostIsLostInAnUpdateInWaves(t *testing.T) {
	longtest.SkipIfShort(t)
	withFleet(t, 5, func(t *testing.T, f *testFleet) {
		f.runWeb(5)
		slow := strings.Replace(webUpdating("busybox:2", "2", waved), "spec:\n", "spec:\n  minReadySeconds: 20\n", 1)
		f.hosts[1].apply(slow)
		f.within(20*time.Second, "the canary updates", func() bool { return f.hosts[2].own().Updating })
		f.hosts[4].kill() // of the second wave
		f.within(time.Minute, "the second wave begins without it", func() bool { return f.hosts[0].own().Updating && f.statusesArrived() })
		f.hosts[0].kill()
		time.Sleep(time.Minute)
		if f.hosts[1].runs("busybox:2") || f.hosts[3].runs("busybox:2") {
			t.Fatal("the last wave has begun")
		}
		f.hosts[0].boot()
		f.within(2*time.Minute, "the last wave has it", func() bool { return f.hosts[1].runs("busybox:2") && f.hosts[3].runs("busybox:2") })
		f.hosts[4].boot()
		f.rollsOut(2*time.Minute, "busybox:2", 2)
	})
}

// Beside a host that knows no waves nothing begins, and everybody says why.
func TestWavesBesideAnOldPicketd(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		old := f.hosts[2]
		level := uint(0)
		old.kill()
		old.cfg.otherRelease = &level
		old.boot()
		f.within(time.Minute, "all are ready", f.allReady)
		f.hosts[0].apply(webUpdating("busybox:2", "1", waved))
		time.Sleep(time.Minute)
		why := f.hosts[0].own().Reason
		if !f.everywhere(func(h *fleetHost) bool { return h.runs("busybox:1") }) || !strings.Contains(why, "host-03") || !strings.Contains(why, daemonset.AnnotationWaves) {
			t.Errorf("%q", why)
		}
		old.kill()
		old.cfg.otherRelease = nil
		old.boot()
		f.rollsOut(time.Minute, "busybox:2", 1)
	})
}

// A host that loses its pod before its wave gets the revision that ran everywhere.
func TestAPodThatIsLostBeforeItsWave(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		f.hosts[0].apply(webUpdating("busybox:2", "1", `picket.io/waves: "kubernetes.io/hostname=host-02", picket.io/wave-soak: "Hold"`))
		f.within(20*time.Second, "the canary has it", func() bool { return f.hosts[1].runs("busybox:2") && f.hosts[1].own().Available })
		before := f.hosts[2].ownPod()
		if err := f.hosts[2].delete(pods.Resource, "default", before.Name); err != nil {
			t.Fatal(err)
		}
		f.within(time.Minute, "it is made again as it was", func() bool {
			return f.hosts[2].runs("busybox:1") && f.hosts[2].own().Available && f.hosts[2].ownPod().UID != before.UID
		})
		if code := f.hosts[2].own().Code; code != daemonset.CodeWave {
			t.Errorf("%s", code)
		}
		if own := f.hosts[2].own(); !strings.HasSuffix(own.Reason, "this host is in wave "+strings.Replace(own.Detail, "/", " of ", 1)) {
			t.Errorf("the host explains its wave in other words than other hosts do: %s", own.Reason)
		}
	})
}

// After an update no host falls back to an older revision, and nobody is asked about one that joins or returns.
func TestAFinishedUpdateInWaves(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		f.hosts[0].apply(webUpdating("busybox:2", "1", `picket.io/waves: "kubernetes.io/hostname=host-03; disktype=ssd", picket.io/wave-soak: "0s, Hold"`))
		f.rollsOut(20*time.Second, "busybox:2", 1)
		first := f.hosts[2]
		if err := first.delete(pods.Resource, "default", first.ownPod().Name); err != nil {
			t.Fatal(err)
		}
		f.add("host-04", true)
		f.rollsOut(time.Minute, "busybox:2", 1)
		f.hosts[1].kill()
		f.hosts[0].apply(webUpdating("busybox:3", "1", `picket.io/waves: "kubernetes.io/hostname=host-03; disktype=ssd"`))
		f.rollsOut(time.Minute, "busybox:3", 1)
		f.hosts[1].boot()
		f.rollsOut(time.Minute, "busybox:3", 1)
	})
}

// A host that does not run the DaemonSet, and one that was shut down before its wave, hold nobody up when they are gone.
func TestHostsAreGoneBeforeTheirWave(t *testing.T) {
	withFleet(t, 5, func(t *testing.T, f *testFleet) {
		f.runWeb(5)
		text := webUpdating("busybox:2", "1", `picket.io/waves: "kubernetes.io/hostname=host-03", picket.io/wave-soak: "Hold"`)
		text = strings.Replace(text, "hostNetwork: true", "hostNetwork: true\n      affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: "+
			"[{matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [host-05]}]}]}}}", 1)
		f.hosts[0].apply(text)
		f.within(20*time.Second, "the canary has it", func() bool {
			return f.hosts[2].runs("busybox:2") && f.hosts[2].own().Available && len(f.hosts[4].running()) == 0
		})
		time.Sleep(time.Minute)
		f.hosts[4].kill()
		off := f.hosts[3]
		if err := off.delete(pods.Resource, "default", off.ownPod().Name); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Millisecond)
		off.kill()
		time.Sleep(time.Minute)
		if _, err := f.hosts[0].promote(false); err != nil {
			t.Fatal(err)
		}
		f.rollsOut(time.Minute, "busybox:2", 1)
	})
}

// The door that wrote the stage is deleted: the update stays where it is.
func TestTheDoorThatBeganAWaveIsDeleted(t *testing.T) {
	longtest.SkipIfShort(t)
	withFleet(t, 5, func(t *testing.T, f *testFleet) {
		f.runWeb(5)
		f.hosts[3].apply(webUpdating("busybox:2", "1", waved+`, picket.io/wave-soak: "Hold"`))
		f.within(20*time.Second, "the canary has it", func() bool {
			return f.hosts[2].runs("busybox:2") && f.hosts[2].own().Available && f.statusesArrived()
		})
		if _, err := f.hosts[3].promote(false); err != nil {
			t.Fatal(err)
		}
		second := func() bool {
			return f.hosts[0].runs("busybox:2") && f.hosts[4].runs("busybox:2") && f.hosts[4].own().Available
		}
		f.within(time.Minute, "the second wave has it", second)
		if err := f.hosts[0].delete(nodes.Resource, "", "host-04"); err != nil {
			t.Fatal(err)
		}
		f.within(time.Minute, "it is out", func() bool { return len(f.hosts[3].running()) == 0 })
		time.Sleep(5 * time.Minute)
		if !second() {
			t.Error("the second wave has another revision")
		}
		done, err := f.hosts[1].promote(false)
		if err != nil || !strings.Contains(done, "the last wave is next") {
			t.Errorf("%q, %v", done, err)
		}
		f.within(time.Minute, "the last wave has it", func() bool { return f.hosts[1].runs("busybox:2") })
	})
}
