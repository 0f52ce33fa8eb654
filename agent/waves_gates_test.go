package agent

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// These tests check that a host does not get a new revision before the waves ahead of its own have ended.

// canaryFirst returns web with host-01 as the canary.
func canaryFirst(image, soak, more string) string {
	return webUpdating(image, "1", `picket.io/waves: "kubernetes.io/hostname=host-01", picket.io/wave-soak: "`+soak+`"`+more)
}

// updateCanary applies a manifest on host-01, and waits until that host runs the image.
func (f *testFleet) updateCanary(text, image string) {
	f.t.Helper()
	canary := f.hosts[0]
	canary.apply(text)
	f.within(time.Minute, "the canary runs "+image, func() bool { return canary.runs(image) && canary.own().Available })
	time.Sleep(5 * time.Second)
}

// isolate separates the named hosts from all others.
func (f *testFleet) isolate(names ...string) {
	f.net.Partition(names, slices.DeleteFunc(namesOf(f.hosts), func(name string) bool { return slices.Contains(names, name) }))
}

// onlyOn lets time pass, and fails as soon as a host other than the named ones runs the image.
func (f *testFleet) onlyOn(period time.Duration, image string, names ...string) {
	f.t.Helper()
	for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		for _, h := range f.hosts {
			if h.runs(image) && !slices.Contains(names, h.cfg.Node.Name) {
				f.t.Fatalf("%s runs %s before its wave", h.cfg.Node.Name, image)
			}
		}
	}
}

// blockedBy waits until a host reports why the rollout of web is blocked.
func (f *testFleet) blockedBy(h *fleetHost, reason string) {
	f.t.Helper()
	f.within(time.Minute, h.cfg.Node.Name+" reports "+reason, func() bool {
		return slices.ContainsFunc(h.daemonSet("web").Status.Conditions, func(c appsv1.DaemonSetCondition) bool {
			return c.Type == daemonset.ConditionBlocked && c.Reason == reason
		})
	})
}

// promoteToEnd checks that all hosts report a held wave, and that a promotion completes the update.
func (f *testFleet) promoteToEnd(image string) {
	f.t.Helper()
	for _, h := range f.up() {
		f.blockedBy(h, daemonset.BlockedByWave)
	}
	if _, err := f.hosts[1].promote(false); err != nil {
		f.t.Fatal(err)
	}
	f.rollsOut(time.Minute, image, 1)
}

func TestHoldSurvivesAnIsolatedCanary(t *testing.T) {
	for _, cut := range []time.Duration{6 * time.Second, time.Minute} {
		t.Run(cut.String(), func(t *testing.T) {
			withFleet(t, 3, func(t *testing.T, f *testFleet) {
				f.runWeb(3)
				f.updateCanary(canaryFirst("busybox:2", "Hold", ""), "busybox:2")
				f.isolate("host-01")
				f.onlyOn(cut, "busybox:2", "host-01")
				f.blockedBy(f.hosts[0], daemonset.BlockedByWave)
				f.net.Heal()
				f.onlyOn(time.Minute, "busybox:2", "host-01")
				f.promoteToEnd("busybox:2")
			})
		})
	}
}

// Reaped hosts return by themselves, so they are still left to update.
func TestHoldSurvivesReapedHosts(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		canary := f.hosts[0]
		canary.kill()
		canary.cfg.Cluster.ReapAfter = time.Minute
		canary.boot()
		f.runWeb(3)
		f.updateCanary(canaryFirst("busybox:2", "Hold", ""), "busybox:2")
		f.isolate("host-01")
		f.within(10*time.Minute, "the canary reaps the others", func() (out bool) {
			_ = canary.do(func() error {
				out = canary.loop.hosts.Roster["host-02"].Out && canary.loop.hosts.Roster["host-03"].Out
				return nil
			})
			return out
		})
		time.Sleep(10 * time.Second)
		f.net.Heal()
		f.onlyOn(2*time.Minute, "busybox:2", "host-01")
		f.promoteToEnd("busybox:2")
	})
}

// The time in which a canary reaches no other host is not part of its soak time.
func TestSoakPausesWhileTheCanaryIsIsolated(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		f.updateCanary(canaryFirst("busybox:2", "3m", ""), "busybox:2")
		time.Sleep(time.Minute)
		f.isolate("host-01")
		f.onlyOn(4*time.Minute, "busybox:2", "host-01")
		f.net.Heal()
		f.onlyOn(100*time.Second, "busybox:2", "host-01")
		f.rollsOut(90*time.Second, "busybox:2", 1)
	})
}

// A wave whose hosts are unreachable is not an empty wave.
func TestAnUnreachableWaveIsNotSkipped(t *testing.T) {
	longtest.SkipIfShort(t)
	for _, soak := range []string{"Hold, Hold", "Hold, 10s"} {
		t.Run(soak, func(t *testing.T) {
			withFleet(t, 3, func(t *testing.T, f *testFleet) {
				f.runWeb(3)
				waves := `picket.io/waves: "kubernetes.io/hostname=host-01; kubernetes.io/hostname=host-02", picket.io/wave-soak: "` + soak + `"`
				f.updateCanary(webUpdating("busybox:2", "1", waves), "busybox:2")
				f.isolate("host-02")
				time.Sleep(30 * time.Second)
				if _, err := f.hosts[0].promote(false); err != nil {
					t.Fatal(err)
				}
				f.onlyOn(time.Minute, "busybox:2", "host-01")
				f.blockedBy(f.hosts[2], daemonset.BlockedByStuckWave)
				f.net.Heal()
				if strings.HasSuffix(soak, "Hold") {
					f.onlyOn(time.Minute, "busybox:2", "host-01", "host-02")
					f.promoteToEnd("busybox:2")
				}
				f.rollsOut(2*time.Minute, "busybox:2", 1)
			})
		})
	}
}

// A write on the isolated canary does not record the revision as available everywhere, which would let it skip the waves.
func TestAnIsolatedCanaryDoesNotProveARevision(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		f.updateCanary(canaryFirst("busybox:2", "Hold", ""), "busybox:2")
		f.isolate("host-01")
		time.Sleep(30 * time.Second)
		f.hosts[0].apply(canaryFirst("busybox:1", "Hold", ""))
		f.net.Heal()
		f.rollsOut(2*time.Minute, "busybox:1", 1)
		f.updateCanary(canaryFirst("busybox:2", "Hold", ""), "busybox:2")
		f.onlyOn(time.Minute, "busybox:2", "host-01")
		f.promoteToEnd("busybox:2")
	})
}

// An isolated door cannot pull the image. That says nothing about the revision.
func TestAnIsolatedDoorDoesNotRollBack(t *testing.T) {
	longtest.SkipIfShort(t)
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		f.hosts[2].fake.SetFail("image busybox:2", errors.New("network is unreachable"))
		text := webUpdating("busybox:2", "1", `picket.io/progress-deadline: "60", picket.io/on-failure: Rollback`)
		f.isolate("host-03")
		f.hosts[0].apply(text)
		f.hosts[2].apply(text)
		time.Sleep(3 * time.Minute)
		f.hosts[2].fake.SetFail("image busybox:2", nil)
		f.net.Heal()
		time.Sleep(time.Minute)
		f.rollsOut(6*time.Minute, "busybox:2", 1)
	})
}

// No other host runs the old revision, so nothing but the stage shows that an update is in progress.
func TestTheOnlyHostAfterTheCanaryLosesItsPod(t *testing.T) {
	for name, lose := range map[string]func(*testFleet, *fleetHost){
		"deleted": func(f *testFleet, h *fleetHost) {
			if err := h.delete(pods.Resource, "default", h.ownPod().Name); err != nil {
				f.t.Fatal(err)
			}
		},
		"power cut": func(_ *testFleet, h *fleetHost) { h.powerCut(); time.Sleep(time.Minute); h.boot() },
		"deleted while isolated": func(f *testFleet, h *fleetHost) {
			f.isolate("host-02")
			h.kill()
			h.boot()
			time.Sleep(time.Minute)
			if err := h.delete(pods.Resource, "default", h.ownPod().Name); err != nil {
				f.t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, 2, func(t *testing.T, f *testFleet) {
				f.runWeb(2)
				f.updateCanary(canaryFirst("busybox:2", "Hold", ""), "busybox:2")
				lose(f, f.hosts[1])
				f.onlyOn(time.Minute, "busybox:2", "host-01")
				if !f.hosts[1].runs("busybox:1") {
					t.Fatalf("the pod was not recreated: %s", f.hosts[1].own().Reason)
				}
				f.net.Heal()
				f.promoteToEnd("busybox:2")
			})
		})
	}
}

func TestAHostJoinsDuringAHold(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.runWeb(2)
		f.updateCanary(canaryFirst("busybox:2", "Hold", ""), "busybox:2")
		f.hosts[1].kill()
		time.Sleep(30 * time.Second)
		joined := f.add("host-03", true)
		f.onlyOn(time.Minute, "busybox:2", "host-01")
		if !joined.runs("busybox:1") {
			t.Fatalf("the new host has no pod of the old revision: %s", joined.own().Reason)
		}
		f.hosts[1].boot()
		f.promoteToEnd("busybox:2")
	})
}

// A pod that fails before its wave stays. It uses up maxUnavailable until the progress deadline, and then the canary goes ahead.
func TestAFailingPodWaitsForItsWave(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		broken := f.hosts[2]
		broken.fake.SetFail("start web", errors.New("it does not work"))
		broken.fake.Exit(broken.running()[0].ID, 1)
		f.within(time.Minute, "the pod fails", func() bool { return !broken.own().Available })
		before := broken.ownPod().UID
		f.hosts[0].apply(canaryFirst("busybox:2", "Hold", `, picket.io/progress-deadline: "60"`))
		f.within(2*time.Minute, "the canary is updated", func() bool { return f.hosts[0].runs("busybox:2") })
		time.Sleep(2 * time.Minute)
		if own := broken.own(); own.Updated || broken.ownPod().UID != before {
			t.Fatalf("the pod was replaced before its wave: %s", own.Reason)
		}
		broken.fake.SetFail("start web", nil)
		f.promoteToEnd("busybox:2")
	})
}

// Earlier contents of a ConfigMap are not kept, so a recreated pod gets the new contents. It keeps its template, and is no canary.
func TestARecreatedPodDoesNotStandInForTheCanary(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		const waves = `, picket.io/waves: "canary=misspelt"`
		f.hosts[0].apply(settings("1") + "---\n" + webWithSettings("busybox:0", ""))
		f.rollsOut(time.Minute, "busybox:0", 3)
		f.hosts[0].apply(webWithSettings("busybox:1", ""))
		f.rollsOut(time.Minute, "busybox:1", 1)
		f.hosts[0].apply(webWithSettings("busybox:1", waves))
		time.Sleep(5 * time.Second)
		f.hosts[0].apply(settings("2"))
		f.blockedBy(f.hosts[0], daemonset.BlockedByStuckWave)
		time.Sleep(5 * time.Second)
		before, h := f.hosts[2].ownPod().UID, f.hosts[1]
		if err := h.delete(pods.Resource, "default", h.ownPod().Name); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if !h.runs("busybox:1") || f.hosts[2].ownPod().UID != before {
			t.Fatalf("the update went on: %s", h.own().Reason)
		}
		f.blockedBy(f.hosts[0], daemonset.BlockedByStuckWave)
	})
}

// A door of a release below fleet level 7 writes the last stage when it is isolated during a hold. A newer door restores the stage.
func TestAnOlderDoorDoesNotEndAHold(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		canary, level := f.hosts[0], uint(6)
		canary.kill()
		canary.cfg.otherRelease = &level
		canary.boot()
		f.within(time.Minute, "all are ready", f.allReady)
		f.runWeb(3)
		f.updateCanary(canaryFirst("busybox:2", "Hold", ""), "busybox:2")
		f.isolate("host-01")
		time.Sleep(30 * time.Second)
		if err := canary.do(func() error { return canary.loop.rollout.WriteStage(web, canary.loop.specs.Entries[web], 3, "picketd") }); err != nil {
			t.Fatal(err)
		}
		f.net.Heal()
		f.onlyOn(2*time.Minute, "busybox:2", "host-01")
		f.promoteToEnd("busybox:2")
	})
}

// A host that missed a promotion accepts the last stage from an older door, because later waves run the revision.
func TestAReturningHostAcceptsAnOlderDoorsPromotion(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		level := uint(6)
		for _, h := range f.hosts[:2] {
			h.kill()
			h.cfg.otherRelease = &level
			h.boot()
		}
		f.within(time.Minute, "all are ready", f.allReady)
		f.runWeb(3)
		f.updateCanary(canaryFirst("busybox:2", "Hold", ""), "busybox:2")
		f.isolate("host-03")
		time.Sleep(30 * time.Second)
		if _, err := f.hosts[0].promote(false); err != nil {
			t.Fatal(err)
		}
		f.within(time.Minute, "the last wave is open", func() bool { return f.hosts[1].runs("busybox:2") })
		f.net.Heal()
		f.rollsOut(2*time.Minute, "busybox:2", 1)
	})
}
