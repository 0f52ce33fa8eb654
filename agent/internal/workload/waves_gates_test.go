package workload

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// These tests check that a host does not get a new revision before the waves ahead of its own have ended.

// canaryFirst returns web with host-01 as the canary.
func canaryFirst(image, soak, more string) string {
	return agenttest.WebUpdating(image, "1", `picket.io/waves: "kubernetes.io/hostname=host-01", picket.io/wave-soak: "`+soak+`"`+more)
}

// updateCanary applies a manifest on host-01, and waits until that host runs the image.
func updateCanary(f *agenttest.Fleet, text, image string) {
	f.T.Helper()
	canary := f.Hosts[0]
	canary.Apply(text)
	f.Within(time.Minute, "the canary runs "+image, func() bool { return canary.Runs(image) && canary.Own().Available })
	time.Sleep(5 * time.Second)
}

// onlyOn lets time pass, and fails as soon as a host other than the named ones runs the image.
func onlyOn(f *agenttest.Fleet, period time.Duration, image string, names ...string) {
	f.T.Helper()
	for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		for _, h := range f.Hosts {
			if h.Runs(image) && !slices.Contains(names, h.Config.Node.Name) {
				f.T.Fatalf("%s runs %s before its wave", h.Config.Node.Name, image)
			}
		}
	}
}

// blockedBy waits until a host reports why the rollout of web is blocked.
func blockedBy(f *agenttest.Fleet, h *agenttest.FleetHost, reason string) {
	f.T.Helper()
	f.Within(time.Minute, h.Config.Node.Name+" reports "+reason, func() bool {
		return slices.ContainsFunc(h.DaemonSet("web").Status.Conditions, func(c appsv1.DaemonSetCondition) bool {
			return c.Type == daemonset.ConditionBlocked && c.Reason == reason
		})
	})
}

// promoteToEnd checks that all hosts report a held wave, and that a promotion completes the update.
func promoteToEnd(f *agenttest.Fleet, image string) {
	f.T.Helper()
	for _, h := range f.Up() {
		blockedBy(f, h, reasons.WaveHeld)
	}
	if _, err := f.Hosts[1].Promote(false); err != nil {
		f.T.Fatal(err)
	}
	f.RollsOut(time.Minute, image, 1)
}

func TestHoldSurvivesAnIsolatedCanary(t *testing.T) {
	for _, cut := range []time.Duration{6 * time.Second, time.Minute} {
		t.Run(cut.String(), func(t *testing.T) {
			agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
				f.RunWeb(3)
				updateCanary(f, canaryFirst("busybox:2", "Hold", ""), "busybox:2")
				f.Isolate("host-01")
				onlyOn(f, cut, "busybox:2", "host-01")
				blockedBy(f, f.Hosts[0], reasons.WaveHeld)
				f.Net.Heal()
				onlyOn(f, time.Minute, "busybox:2", "host-01")
				promoteToEnd(f, "busybox:2")
			})
		})
	}
}

// Reaped hosts return by themselves, so they are still left to update.
func TestHoldSurvivesReapedHosts(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		canary := f.Hosts[0]
		canary.Kill()
		canary.Config.Cluster.ReapAfter = time.Minute
		canary.Boot()
		f.RunWeb(3)
		updateCanary(f, canaryFirst("busybox:2", "Hold", ""), "busybox:2")
		f.Isolate("host-01")
		f.Within(10*time.Minute, "the canary reaps the others", func() (out bool) {
			_ = canary.Do(func() error {
				out = canary.Loop.Hosts.Roster["host-02"].Out && canary.Loop.Hosts.Roster["host-03"].Out
				return nil
			})
			return out
		})
		time.Sleep(10 * time.Second)
		f.Net.Heal()
		onlyOn(f, 2*time.Minute, "busybox:2", "host-01")
		promoteToEnd(f, "busybox:2")
	})
}

// The time in which a canary reaches no other host is not part of its soak time.
func TestSoakPausesWhileTheCanaryIsIsolated(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		updateCanary(f, canaryFirst("busybox:2", "3m", ""), "busybox:2")
		time.Sleep(time.Minute)
		f.Isolate("host-01")
		onlyOn(f, 4*time.Minute, "busybox:2", "host-01")
		f.Net.Heal()
		onlyOn(f, 100*time.Second, "busybox:2", "host-01")
		f.RollsOut(90*time.Second, "busybox:2", 1)
	})
}

// A wave whose hosts are unreachable is not an empty wave.
func TestAnUnreachableWaveIsNotSkipped(t *testing.T) {
	longtest.SkipIfShort(t)
	for _, soak := range []string{"Hold, Hold", "Hold, 10s"} {
		t.Run(soak, func(t *testing.T) {
			agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
				f.RunWeb(3)
				waves := `picket.io/waves: "kubernetes.io/hostname=host-01; kubernetes.io/hostname=host-02", picket.io/wave-soak: "` + soak + `"`
				updateCanary(f, agenttest.WebUpdating("busybox:2", "1", waves), "busybox:2")
				f.Isolate("host-02")
				time.Sleep(30 * time.Second)
				if _, err := f.Hosts[0].Promote(false); err != nil {
					t.Fatal(err)
				}
				onlyOn(f, time.Minute, "busybox:2", "host-01")
				blockedBy(f, f.Hosts[2], reasons.WaveStuck)
				f.Net.Heal()
				if strings.HasSuffix(soak, "Hold") {
					onlyOn(f, time.Minute, "busybox:2", "host-01", "host-02")
					promoteToEnd(f, "busybox:2")
				}
				f.RollsOut(2*time.Minute, "busybox:2", 1)
			})
		})
	}
}

// A write on the isolated canary does not record the revision as available everywhere, which would let it skip the waves.
func TestAnIsolatedCanaryDoesNotProveARevision(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		updateCanary(f, canaryFirst("busybox:2", "Hold", ""), "busybox:2")
		f.Isolate("host-01")
		time.Sleep(30 * time.Second)
		f.Hosts[0].Apply(canaryFirst("busybox:1", "Hold", ""))
		f.Net.Heal()
		f.RollsOut(2*time.Minute, "busybox:1", 1)
		updateCanary(f, canaryFirst("busybox:2", "Hold", ""), "busybox:2")
		onlyOn(f, time.Minute, "busybox:2", "host-01")
		promoteToEnd(f, "busybox:2")
	})
}

// An isolated door cannot pull the image. That says nothing about the revision.
func TestAnIsolatedDoorDoesNotRollBack(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		f.Hosts[2].Fake.SetFail("image busybox:2", errors.New("network is unreachable"))
		text := agenttest.WebUpdating("busybox:2", "1", `picket.io/progress-deadline: "60", picket.io/on-failure: Rollback`)
		f.Isolate("host-03")
		f.Hosts[0].Apply(text)
		f.Hosts[2].Apply(text)
		time.Sleep(3 * time.Minute)
		f.Hosts[2].Fake.SetFail("image busybox:2", nil)
		f.Net.Heal()
		time.Sleep(time.Minute)
		f.RollsOut(6*time.Minute, "busybox:2", 1)
	})
}

// No other host runs the old revision, so nothing but the stage shows that an update is in progress.
func TestTheOnlyHostAfterTheCanaryLosesItsPod(t *testing.T) {
	for name, lose := range map[string]func(*agenttest.Fleet, *agenttest.FleetHost){
		"deleted": func(f *agenttest.Fleet, h *agenttest.FleetHost) {
			if err := h.Delete(pods.Resource, "default", h.OwnPod().Name); err != nil {
				f.T.Fatal(err)
			}
		},
		"power cut": func(_ *agenttest.Fleet, h *agenttest.FleetHost) { h.PowerCut(); time.Sleep(time.Minute); h.Boot() },
		"deleted while isolated": func(f *agenttest.Fleet, h *agenttest.FleetHost) {
			f.Isolate("host-02")
			h.Kill()
			h.Boot()
			time.Sleep(time.Minute)
			if err := h.Delete(pods.Resource, "default", h.OwnPod().Name); err != nil {
				f.T.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
				f.RunWeb(2)
				updateCanary(f, canaryFirst("busybox:2", "Hold", ""), "busybox:2")
				lose(f, f.Hosts[1])
				onlyOn(f, time.Minute, "busybox:2", "host-01")
				if !f.Hosts[1].Runs("busybox:1") {
					t.Fatalf("the pod was not recreated: %s", f.Hosts[1].Own().Reason)
				}
				f.Net.Heal()
				promoteToEnd(f, "busybox:2")
			})
		})
	}
}

func TestAHostJoinsDuringAHold(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(2)
		updateCanary(f, canaryFirst("busybox:2", "Hold", ""), "busybox:2")
		f.Hosts[1].Kill()
		time.Sleep(30 * time.Second)
		joined := f.Add("host-03", true)
		onlyOn(f, time.Minute, "busybox:2", "host-01")
		if !joined.Runs("busybox:1") {
			t.Fatalf("the new host has no pod of the old revision: %s", joined.Own().Reason)
		}
		f.Hosts[1].Boot()
		promoteToEnd(f, "busybox:2")
	})
}

// A pod that fails before its wave stays. It uses up maxUnavailable until the progress deadline, and then the canary goes ahead.
func TestAFailingPodWaitsForItsWave(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		broken := f.Hosts[2]
		broken.Fake.SetFail("start web", errors.New("it does not work"))
		broken.Fake.Exit(broken.Running()[0].ID, 1)
		f.Within(time.Minute, "the pod fails", func() bool { return !broken.Own().Available })
		before := broken.OwnPod().UID
		f.Hosts[0].Apply(canaryFirst("busybox:2", "Hold", `, picket.io/progress-deadline: "60"`))
		f.Within(2*time.Minute, "the canary is updated", func() bool { return f.Hosts[0].Runs("busybox:2") })
		time.Sleep(2 * time.Minute)
		if own := broken.Own(); own.Updated || broken.OwnPod().UID != before {
			t.Fatalf("the pod was replaced before its wave: %s", own.Reason)
		}
		broken.Fake.SetFail("start web", nil)
		promoteToEnd(f, "busybox:2")
	})
}

// Earlier contents of a ConfigMap are not kept, so a recreated pod gets the new contents. It keeps its template, and is no canary.
func TestARecreatedPodDoesNotStandInForTheCanary(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		const waves = `, picket.io/waves: "canary=misspelt"`
		f.Hosts[0].Apply(agenttest.Settings("1") + "---\n" + agenttest.WebWithSettings("busybox:0", ""))
		f.RollsOut(time.Minute, "busybox:0", 3)
		f.Hosts[0].Apply(agenttest.WebWithSettings("busybox:1", ""))
		f.RollsOut(time.Minute, "busybox:1", 1)
		f.Hosts[0].Apply(agenttest.WebWithSettings("busybox:1", waves))
		time.Sleep(5 * time.Second)
		f.Hosts[0].Apply(agenttest.Settings("2"))
		blockedBy(f, f.Hosts[0], reasons.WaveStuck)
		time.Sleep(5 * time.Second)
		before, h := f.Hosts[2].OwnPod().UID, f.Hosts[1]
		if err := h.Delete(pods.Resource, "default", h.OwnPod().Name); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if !h.Runs("busybox:1") || f.Hosts[2].OwnPod().UID != before {
			t.Fatalf("the update went on: %s", h.Own().Reason)
		}
		blockedBy(f, f.Hosts[0], reasons.WaveStuck)
	})
}
