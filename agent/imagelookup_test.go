package agent

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/images/tags"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime/runtimetest"
)

// changed returns the DaemonSet web with another template, as `kubectl set env` leaves it.
func changed(image, value string) string {
	return strings.Replace(webOf(image, ""), "metadata: {labels: {app: web}}", `metadata: {labels: {app: web}, annotations: {change: "`+value+`"}}`, 1)
}

// rolledOut reports whether `kubectl rollout status` exits 0 on a host.
func (h *fleetHost) rolledOut() bool {
	ds := h.daemonSet("web")
	s := ds.Status
	return s.ObservedGeneration >= ds.Generation && s.UpdatedNumberScheduled >= s.DesiredNumberScheduled && s.NumberAvailable >= s.DesiredNumberScheduled
}

// fleetStatus returns what `picket status` reports of the DaemonSet web on a host.
func (h *fleetHost) fleetStatus() *report.Status {
	h.t.Helper()
	ds := h.daemonSet("web")
	var why *daemonset.Why
	if !report.IsSettled(ds) {
		var err error
		if why, err = (&backend{loop: h.loop}).Why(h.t.Context(), web); err != nil {
			h.t.Fatal(err)
		}
	}
	return report.Build(report.Input{DaemonSets: []report.DaemonSet{{DaemonSet: ds, Why: why}}})
}

func (h *fleetHost) imagesCondition() appsv1.DaemonSetCondition {
	return report.ConditionOf(h.daemonSet("web"), tags.ConditionImages)
}

// containerIDs returns the containers that run in the fleet.
func (f *testFleet) containerIDs() (ids []string) {
	for _, h := range f.up() {
		for _, c := range h.running() {
			ids = append(ids, c.ID)
		}
	}
	return ids
}

// completes waits until all hosts run a digest and report a complete rollout without a problem.
func (f *testFleet) completes(limit time.Duration, digest string) {
	f.t.Helper()
	f.within(limit, "the rollout of "+digest+" is complete", func() bool {
		return f.everywhere(func(h *fleetHost) bool {
			return h.runsDigest(digest) && h.rolledOut() && h.fleetStatus().OK && h.imagesCondition().Status == corev1.ConditionTrue
		})
	})
}

// reports checks that no host reports success, and that the condition and `picket status` have the reason and the registry's error.
func (f *testFleet) reports(reason, text string) {
	f.t.Helper()
	for _, h := range f.up() {
		if h.rolledOut() {
			f.t.Errorf("rollout status exits 0 on %s", h.cfg.Node.Name)
		}
		if c := h.imagesCondition(); c.Status != corev1.ConditionFalse || c.Reason != reason || !strings.Contains(c.Message, text) {
			f.t.Errorf("%s shows %+v, want False, %s and %q", h.cfg.Node.Name, c, reason, text)
		}
		status := h.fleetStatus()
		if !slices.ContainsFunc(status.Problems, func(p report.Problem) bool { return p.Reason == reason && strings.Contains(p.Message, text) }) {
			f.t.Errorf("picket status on %s reports %+v, want %s and %q", h.cfg.Node.Name, status.Problems, reason, text)
		}
	}
}

// start runs the first image of a tag on all hosts, and returns its digest.
func (f *testFleet) start(ref string) string {
	f.t.Helper()
	f.hosts[0].put(webOf(ref, ""))
	f.completes(time.Minute, runtimetest.Digest(ref, ""))
	return runtimetest.Digest(ref, "")
}

// A token and a manifest may each take 30 s.
func TestSlowLookupRunsTheNewImage(t *testing.T) {
	withTags(t, 3, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		f.start(latest)
		second := tags.Move(latest, "2")
		tags.SetSlow(55 * time.Second)
		f.hosts[0].put(restarted(latest, "1"))
		f.completes(3*time.Minute, second)
	})
}

func TestRefusalBlocksTheRollout(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for _, status := range []int{http.StatusUnauthorized, http.StatusNotFound, http.StatusTooManyRequests} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			withTags(t, 3, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
				f.start(latest)
				before, second := f.containerIDs(), tags.Move(latest, "2")
				tags.SetRefusal(status, 0)
				f.hosts[1].put(restarted(latest, "1"))
				time.Sleep(15 * time.Minute)
				if now := f.containerIDs(); !slices.Equal(now, before) {
					t.Errorf("%v run, want the old containers %v", now, before)
				}
				f.reports("RegistryRefused", fmt.Sprint("answered ", status))
				if c := report.ConditionOf(f.hosts[2].daemonSet("web"), daemonset.ConditionBlocked); c.Status != corev1.ConditionTrue {
					t.Errorf("the rollout is not blocked: %+v", c)
				}
				tags.SetRefusal(0, 0)
				f.completes(6*time.Minute, second)
			})
		})
	}
}

// Neither a door nor a pod asks before Retry-After has passed.
func TestLookupHonorsRetryAfter(t *testing.T) {
	longtest.SkipIfShort(t)
	withTags(t, 3, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		f.start(latest)
		second := tags.Move(latest, "2")
		tags.SetRefusal(http.StatusTooManyRequests, 10*time.Minute)
		tags.Requests()
		f.hosts[1].put(restarted(latest, "1"))
		time.Sleep(10*time.Minute - time.Second)
		if n := tags.Requests(); n != 1 {
			t.Errorf("the registry received %d requests, want 1", n)
		}
		f.reports("RegistryRefused", "answered 429")
		tags.SetRefusal(0, 0)
		f.completes(time.Minute, second)
	})
}

// Hosts may have a login or a mirror that the door lacks.
func TestHostsAskWhenOnlyTheDoorIsRefused(t *testing.T) {
	withTags(t, 1, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		plain, own := f.add("plain", false), &runtimetest.Tags{}
		plain.fake.UseTags(own)
		f.within(time.Minute, "all are ready", f.allReady)
		tags.SetRefusal(http.StatusUnauthorized, 0)
		for _, version := range []string{"1", "2"} {
			digest := own.Move(latest, version)
			f.hosts[0].put(strings.Replace(changed(latest, version), "      containers:", "      nodeSelector: {kubernetes.io/hostname: plain}\n      containers:", 1))
			f.within(time.Minute, "it runs "+version, func() bool { return plain.runsDigest(digest) && plain.rolledOut() && plain.fleetStatus().OK })
		}
	})
}

// In an outage an update keeps the image that runs, whatever the door has under the tag. The update is finished when the registry is back.
func TestFallbackIsShownAndRetried(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for _, moves := range []bool{false, true} {
		t.Run(fmt.Sprint("the tag moves: ", moves), func(t *testing.T) {
			withTags(t, 2, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
				stale := f.start(latest)
				runs := tags.Move(latest, "4")
				f.hosts[0].put(restarted(latest, "1"))
				f.completes(time.Minute, runs)
				f.hosts[0].fake.SetPresent(latest, stale)
				old := f.containerIDs()
				tags.SetAway(true)
				f.hosts[0].put(changed(latest, "1"))
				time.Sleep(time.Minute)
				f.allRun(runs)
				updated := f.containerIDs()
				if slices.ContainsFunc(updated, func(id string) bool { return slices.Contains(old, id) }) {
					t.Error("the change was not rolled out")
				}
				f.reports("FallbackImage", "connection refused")

				f.hosts[0].kill() // the other door retries too
				time.Sleep(150 * time.Minute)
				f.hosts[0].boot()
				f.within(time.Minute, "all are ready", f.allReady)
				f.reports("FallbackImage", "connection refused")
				want := runs
				if moves {
					want = tags.Move(latest, "5")
				}
				tags.SetAway(false)
				f.completes(16*time.Minute, want)
				if kept := slices.Equal(f.containerIDs(), updated); kept == moves {
					t.Errorf("the containers were kept: %t", kept)
				}

				// An undo returns to what the revision ran, and stays there.
				f.hosts[1].put(changed(latest, "1"))
				time.Sleep(15 * time.Minute)
				f.completes(time.Minute, runs)
			})
		})
	}
}

// After an undo, the next revision starts from the image that runs and not from the one that was undone.
func TestUndoneImageDoesNotReturn(t *testing.T) {
	for _, ref := range []string{latest, "busybox:1"} {
		withTags(t, 2, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
			first := f.start(ref)
			f.hosts[0].imports(ref, "bad")
			f.hosts[0].put(restarted(ref, "1"))
			f.completes(time.Minute, runtimetest.Digest(ref, "bad"))
			f.hosts[0].put(webOf(ref, ""))
			f.completes(time.Minute, first)
			tags.SetAway(true)
			f.hosts[0].put(changed(ref, "1"))
			time.Sleep(time.Minute)
			f.allRun(first)
		})
	}
}

// A door's local copy is a fallback too.
func TestLocalCopyOfANewDaemonSet(t *testing.T) {
	withTags(t, 1, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		stale := runtimetest.Digest(latest, "stale")
		f.hosts[0].fake.SetPresent(latest, stale)
		tags.SetAway(true)
		f.hosts[0].put(webOf(latest, ""))
		f.allRun(stale)
		f.reports("FallbackImage", "connection refused")
		tags.SetAway(false)
		f.completes(time.Minute, runtimetest.Digest(latest, ""))
	})
}

// So is the local copy of a host that is no door. The doors do not know its digest.
func TestLocalCopyOfAPlainHost(t *testing.T) {
	withTags(t, 1, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		plain, stale := f.add("plain", false), runtimetest.Digest(latest, "stale")
		plain.fake.UseTags(tags)
		plain.fake.SetPresent(latest, stale)
		f.within(time.Minute, "all are ready", f.allReady)
		tags.SetAway(true)
		f.hosts[0].put(webOf(latest, ""))
		time.Sleep(5 * time.Second)
		f.reports("RegistryUnreachable", "connection refused")
		time.Sleep(time.Minute)
		if !plain.runsDigest(stale) {
			t.Error("the local copy does not start")
		}
		if c, status := plain.imagesCondition(), plain.fleetStatus(); c.Reason != "LocalImages" || status.DaemonSets[0].Message != c.Message {
			t.Errorf("the condition is %+v, and picket status reports %+v", c, status.DaemonSets)
		}
		tags.SetAway(false)
		f.completes(6*time.Minute, runtimetest.Digest(latest, ""))
	})
}

// An imported image needs no registry, whatever the pull policy. That is shown, and is no problem.
func TestImportedImageWithPolicyAlways(t *testing.T) {
	withTags(t, 1, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		h := f.hosts[0]
		tags.SetRefusal(http.StatusNotFound, 0)
		h.imports(latest, "ours")
		for _, change := range []string{"1", "2"} {
			h.put(changed(latest, change))
			time.Sleep(time.Minute)
			status := h.fleetStatus()
			if !h.runsDigest(runtimetest.Digest(latest, "ours")) || !h.rolledOut() || !status.OK || !strings.Contains(status.DaemonSets[0].Message, "answered 404") {
				t.Errorf("picket status reports %+v", status)
			}
			if c := h.imagesCondition(); c.Reason != "ImportedImage" {
				t.Errorf("the condition is %+v", c)
			}
		}
	})
}

func TestImportOutlastsItsDoor(t *testing.T) {
	withTags(t, 2, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		lost, door, ours := f.hosts[0], f.hosts[1], runtimetest.Digest(latest, "ours")
		tags.SetAway(true)
		door.imports(latest, "ours")
		time.Sleep(5 * time.Second)
		lost.imports(latest, "ours")
		for _, change := range []string{"1", "2"} {
			lost.put(changed(latest, change))
			time.Sleep(time.Minute)
		}
		f.allRun(ours)
		lost.powerCut()
		time.Sleep(time.Minute)
		mustSucceed(t, door.delete(nodes.Resource, "", lost.cfg.Node.Name))
		if time.Sleep(6 * time.Minute); !door.rolledOut() || door.imagesCondition().Reason != "ImportedImage" {
			t.Errorf("the rollout is no longer complete: %+v", door.imagesCondition())
		}
	})
}

// Without a door's decision a fallback would be neither shown nor retried, so the old pod stays.
func TestHostDoesNotFallBackByItself(t *testing.T) {
	check := func(t *testing.T, h *fleetHost, tags *runtimetest.Tags, update func()) {
		before, second := h.running()[0].ID, tags.Move(latest, "2")
		tags.SetAway(true)
		update()
		time.Sleep(5 * time.Minute)
		if list := h.running(); len(list) != 1 || list[0].ID != before || h.rolledOut() || !strings.Contains(h.own().Reason, "connection refused") {
			t.Errorf("%d containers run, and the host reports %q; want the old one, and the registry's error", len(list), h.own().Reason)
		}
		tags.SetAway(false)
		h.f.within(6*time.Minute, "the new image runs", func() bool { return h.runsDigest(second) })
	}
	t.Run("beside a release without digests", func(t *testing.T) {
		withTags(t, 2, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
			f.hosts[1].becomes(0)
			f.within(time.Minute, "it is known", func() bool { return !f.hosts[0].loop.tags.Digests.IsEnabled() })
			f.hosts[0].put(webOf(latest, ""))
			f.allRun(runtimetest.Digest(latest, ""))
			check(t, f.hosts[0], tags, func() { f.hosts[0].put(restarted(latest, "1")) })
		})
	})
	t.Run("the only door dies", func(t *testing.T) {
		withTags(t, 1, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
			door, plain := f.hosts[0], f.add("a-plain", false)
			plain.fake.UseTags(tags)
			f.within(time.Minute, "all are ready", f.allReady)
			f.start(latest)
			door.fake.SetHang("resolve busybox", true)
			tags.SetAway(true)
			door.put(restarted(latest, "1"))
			time.Sleep(time.Second)
			door.kill()
			if err := plain.delete(pods.Resource, "default", plain.ownPod().Name); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Minute)
			if len(plain.running()) != 0 {
				t.Error("the new revision runs on a local copy")
			}
			second := tags.Move(latest, "2")
			tags.SetAway(false)
			f.within(6*time.Minute, "the new image runs", func() bool { return plain.runsDigest(second) })
		})
	})
}

// A tag is pushed with an image that no host can pull, and then again with a good one.
func TestUnusableDigestIsNotKept(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	const ref = "busybox:2"
	for name, retry := range map[string]func(f *testFleet){
		"by itself":       func(*testFleet) { time.Sleep(6 * time.Minute) },
		"rollout restart": func(f *testFleet) { f.hosts[1].put(restarted(ref, "1")) },
		"undo and apply again": func(f *testFleet) {
			f.hosts[1].put(webOf("busybox:1", ""))
			f.completes(10*time.Second, runtimetest.Digest("busybox:1", ""))
			f.hosts[1].put(webOf(ref, ""))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTags(t, 3, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
				f.start("busybox:1")
				tags.Break(runtimetest.Digest(ref, ""))
				f.hosts[0].put(webOf(ref, ""))
				time.Sleep(6 * time.Minute)
				fixed := tags.Move(ref, "fixed")
				retry(f)
				f.completes(20*time.Second, fixed)
			})
		})
	}
}

// An image that was pulled but never started is not kept either.
func TestDigestThatNeverStartedIsNotKept(t *testing.T) {
	const ref = "busybox:2"
	withTags(t, 2, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		f.start("busybox:1")
		f.hosts[0].fake.SetFail("start", errors.New("exec format error"))
		f.hosts[0].put(webOf(ref, ""))
		time.Sleep(time.Minute)
		fixed := tags.Move(ref, "fixed")
		f.hosts[0].put(restarted(ref, "1"))
		f.hosts[0].fake.SetFail("start", nil)
		f.completes(time.Minute, fixed)
	})
}

// The revision that an undo returns to is never moved to the tag's newer image: that is the image that was undone.
func TestUndoToAnImageThatIsGone(t *testing.T) {
	withTags(t, 1, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		h, first := f.hosts[0], f.start(latest)
		second := tags.Move(latest, "2")
		h.put(restarted(latest, "1"))
		f.completes(time.Minute, second)
		tags.Remove(first)
		h.fake.UseTags(tags) // removes its images
		h.put(webOf(latest, ""))
		time.Sleep(time.Hour)
		if h.rolledOut() || len(h.daemonSet("web").Spec.Template.Annotations) > 0 {
			t.Errorf("the undo was overridden: %+v", h.daemonSet("web").Spec.Template.Annotations)
		}
	})
}

func TestFirstHostAsksAtOnce(t *testing.T) {
	withFleet(t, 0, func(t *testing.T, f *testFleet) {
		h, tags := f.prepare("host-01", true), &runtimetest.Tags{}
		h.cfg.Cluster.Join = []string{f.net.Host("host-02").Addr().String() + ":9745"}
		h.fake.UseTags(tags)
		f.hosts = append(f.hosts, h)
		h.boot()
		h.apply(webOf(latest, ""))
		f.completes(time.Second, runtimetest.Digest(latest, ""))
	})
}

// A door of level 6 stores its fallback as the final digest. A newer door that has seen the lookup fail does not rely on it.
func TestFallbackOfAnOlderDoor(t *testing.T) {
	withTags(t, 2, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		old := f.hosts[1]
		old.becomes(uint(fleetlevel.Level6))
		f.within(time.Minute, "all are ready", f.allReady)
		first, second := f.start(latest), tags.Move(latest, "2")
		tags.SetRefusal(http.StatusUnauthorized, 0)
		f.hosts[0].put(restarted(latest, "1"))
		time.Sleep(time.Minute)
		if err := old.do(func() error {
			d := old.loop.specs.Entries[web]
			guess := objects.Images{}.With(specs.CurrentRevision(d.Revisions), map[string]string{latest: first})
			old.loop.tags.WriteImages(web, uint64(d.Object.Generation), guess, "picketd")
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(6 * time.Minute)
		f.reports("FallbackImage", "answered 401")
		tags.SetRefusal(0, 0)
		f.completes(11*time.Minute, second)
	})
}

// `picket image pull` does not spread a door's local copy as what the tag means now.
func TestImagePullDoesNotFallBack(t *testing.T) {
	withTags(t, 1, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		h := f.hosts[0]
		b := &backend{loop: h.loop, runtime: h.fake}
		stale := runtimetest.Digest(latest, "stale")
		h.fake.SetPresent(latest, stale)
		tags.SetAway(true)
		if digest, err := b.ResolveImage(t.Context(), latest); err == nil || !strings.Contains(err.Error(), latest+"@"+stale) {
			t.Errorf("got %s, %v, want an error that names the local copy", digest, err)
		}
		h.imports(latest, "ours")
		if digest, err := b.ResolveImage(t.Context(), latest); err != nil || digest != runtimetest.Digest(latest, "ours") {
			t.Errorf("got %s, %v, want the imported image", digest, err)
		}
	})
}

// A pod of a deleted DaemonSet that is still terminating says nothing about the tag of the next one.
func TestRecreatedDaemonSetAsksAgain(t *testing.T) {
	withTags(t, 1, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		h := f.hosts[0]
		f.start(latest)
		second := tags.Move(latest, "2")
		h.fake.SetHang("signal", true)
		if err := h.delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		h.put(webOf(latest, ""))
		time.Sleep(time.Second)
		h.fake.SetHang("signal", false)
		f.completes(5*time.Minute, second)
	})
}

// A host may receive the images of a new revision before the revision. The fallback must not look confirmed in between.
func TestFallbackStaysUntilTheNextRevisionArrives(t *testing.T) {
	withTags(t, 1, func(t *testing.T, f *testFleet, registry *runtimetest.Tags) {
		h := f.hosts[0]
		f.start(latest)
		registry.SetAway(true)
		h.put(changed(latest, "1"))
		time.Sleep(time.Minute)
		revision, second := h.own().Revision, registry.Move(latest, "2")
		registry.SetAway(false)
		f.completes(6*time.Minute, second)
		if c := tags.ImagesOfRevision(h.loop.tags.Digests.Get(web), revision).Condition(); c.Reason != daemonset.ImagesFallback {
			t.Errorf("the replaced revision shows %+v", c)
		}
	})
}
