package images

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

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/images/tags"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime/runtimetest"
)

// changed returns the DaemonSet web with another template, as `kubectl set env` leaves it.
func changed(image, value string) string {
	return strings.Replace(agenttest.WebOf(image, ""), "metadata: {labels: {app: web}}", `metadata: {labels: {app: web}, annotations: {change: "`+value+`"}}`, 1)
}

func imagesCondition(h *agenttest.FleetHost) appsv1.DaemonSetCondition {
	return report.ConditionOf(h.DaemonSet("web"), tags.ConditionImages)
}

// completes waits until all hosts run a digest and report a complete rollout without a problem.
func completes(f *agenttest.Fleet, limit time.Duration, digest string) {
	f.T.Helper()
	f.Within(limit, "the rollout of "+digest+" is complete", func() bool {
		return f.Everywhere(func(h *agenttest.FleetHost) bool {
			return h.RunsDigest(digest) && h.RolledOut() && h.FleetStatus().OK && imagesCondition(h).Status == corev1.ConditionTrue
		})
	})
}

// reports checks that no host reports success, and that the condition and `picket status` have the reason and the registry's error.
func reports(f *agenttest.Fleet, reason, text string) {
	f.T.Helper()
	for _, h := range f.Up() {
		if h.RolledOut() {
			f.T.Errorf("rollout status exits 0 on %s", h.Config.Node.Name)
		}
		if c := imagesCondition(h); c.Status != corev1.ConditionFalse || c.Reason != reason || !strings.Contains(c.Message, text) {
			f.T.Errorf("%s shows %+v, want False, %s and %q", h.Config.Node.Name, c, reason, text)
		}
		status := h.FleetStatus()
		if !slices.ContainsFunc(status.Problems, func(p report.Problem) bool { return p.Reason == reason && strings.Contains(p.Message, text) }) {
			f.T.Errorf("picket status on %s reports %+v, want %s and %q", h.Config.Node.Name, status.Problems, reason, text)
		}
	}
}

// start runs the first image of a tag on all hosts, and returns its digest.
func start(f *agenttest.Fleet, ref string) string {
	f.T.Helper()
	put(f.Hosts[0], agenttest.WebOf(ref, ""))
	completes(f, time.Minute, runtimetest.Digest(ref, ""))
	return runtimetest.Digest(ref, "")
}

// A token and a manifest may each take 30 s.
func TestSlowLookupRunsTheNewImage(t *testing.T) {
	agenttest.WithTags(t, 3, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		start(f, agenttest.Latest)
		second := tags.Move(agenttest.Latest, "2")
		tags.SetSlow(55 * time.Second)
		put(f.Hosts[0], agenttest.Restarted(agenttest.Latest, "1"))
		completes(f, 3*time.Minute, second)
	})
}

func TestRefusalBlocksTheRollout(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for _, status := range []int{http.StatusUnauthorized, http.StatusNotFound, http.StatusTooManyRequests} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			agenttest.WithTags(t, 3, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
				start(f, agenttest.Latest)
				before, second := f.ContainerIDs(), tags.Move(agenttest.Latest, "2")
				tags.SetRefusal(status, 0)
				put(f.Hosts[1], agenttest.Restarted(agenttest.Latest, "1"))
				time.Sleep(15 * time.Minute)
				if now := f.ContainerIDs(); !slices.Equal(now, before) {
					t.Errorf("%v run, want the old containers %v", now, before)
				}
				reports(f, "RegistryRefused", fmt.Sprint("answered ", status))
				if c := report.ConditionOf(f.Hosts[2].DaemonSet("web"), daemonset.ConditionBlocked); c.Status != corev1.ConditionTrue {
					t.Errorf("the rollout is not blocked: %+v", c)
				}
				tags.SetRefusal(0, 0)
				completes(f, 6*time.Minute, second)
			})
		})
	}
}

// Neither a door nor a pod asks before Retry-After has passed.
func TestLookupHonorsRetryAfter(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithTags(t, 3, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		start(f, agenttest.Latest)
		second := tags.Move(agenttest.Latest, "2")
		tags.SetRefusal(http.StatusTooManyRequests, 10*time.Minute)
		tags.Requests()
		put(f.Hosts[1], agenttest.Restarted(agenttest.Latest, "1"))
		time.Sleep(10*time.Minute - time.Second)
		if n := tags.Requests(); n != 1 {
			t.Errorf("the registry received %d requests, want 1", n)
		}
		reports(f, "RegistryRefused", "answered 429")
		tags.SetRefusal(0, 0)
		completes(f, time.Minute, second)
	})
}

// Hosts may have a login or a mirror that the door lacks.
func TestHostsAskWhenOnlyTheDoorIsRefused(t *testing.T) {
	agenttest.WithTags(t, 1, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		plain, own := f.Add("plain", false), &runtimetest.Tags{}
		plain.Fake.UseTags(own)
		f.Within(time.Minute, "all are ready", f.AllReady)
		tags.SetRefusal(http.StatusUnauthorized, 0)
		for _, version := range []string{"1", "2"} {
			digest := own.Move(agenttest.Latest, version)
			put(f.Hosts[0], strings.Replace(changed(agenttest.Latest, version), "      containers:", "      nodeSelector: {kubernetes.io/hostname: plain}\n      containers:", 1))
			f.Within(time.Minute, "it runs "+version, func() bool { return plain.RunsDigest(digest) && plain.RolledOut() && plain.FleetStatus().OK })
		}
	})
}

// In an outage an update keeps the image that runs, whatever the door has under the tag. The update is finished when the registry is back.
func TestFallbackIsShownAndRetried(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for _, moves := range []bool{false, true} {
		t.Run(fmt.Sprint("the tag moves: ", moves), func(t *testing.T) {
			agenttest.WithTags(t, 2, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
				stale := start(f, agenttest.Latest)
				runs := tags.Move(agenttest.Latest, "4")
				put(f.Hosts[0], agenttest.Restarted(agenttest.Latest, "1"))
				completes(f, time.Minute, runs)
				f.Hosts[0].Fake.SetPresent(agenttest.Latest, stale)
				old := f.ContainerIDs()
				tags.SetAway(true)
				put(f.Hosts[0], changed(agenttest.Latest, "1"))
				time.Sleep(time.Minute)
				f.AllRun(runs)
				updated := f.ContainerIDs()
				if slices.ContainsFunc(updated, func(id string) bool { return slices.Contains(old, id) }) {
					t.Error("the change was not rolled out")
				}
				reports(f, "FallbackImage", "connection refused")

				f.Hosts[0].Kill() // the other door retries too
				time.Sleep(150 * time.Minute)
				f.Hosts[0].Boot()
				f.Within(time.Minute, "all are ready", f.AllReady)
				reports(f, "FallbackImage", "connection refused")
				want := runs
				if moves {
					want = tags.Move(agenttest.Latest, "5")
				}
				tags.SetAway(false)
				completes(f, 16*time.Minute, want)
				if kept := slices.Equal(f.ContainerIDs(), updated); kept == moves {
					t.Errorf("the containers were kept: %t", kept)
				}

				// An undo returns to what the revision ran, and stays there.
				put(f.Hosts[1], changed(agenttest.Latest, "1"))
				time.Sleep(15 * time.Minute)
				completes(f, time.Minute, runs)
			})
		})
	}
}

// After an undo, the next revision starts from the image that runs and not from the one that was undone.
func TestUndoneImageDoesNotReturn(t *testing.T) {
	for _, ref := range []string{agenttest.Latest, "busybox:1"} {
		agenttest.WithTags(t, 2, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
			first := start(f, ref)
			f.Hosts[0].Imports(ref, "bad")
			put(f.Hosts[0], agenttest.Restarted(ref, "1"))
			completes(f, time.Minute, runtimetest.Digest(ref, "bad"))
			put(f.Hosts[0], agenttest.WebOf(ref, ""))
			completes(f, time.Minute, first)
			tags.SetAway(true)
			put(f.Hosts[0], changed(ref, "1"))
			time.Sleep(time.Minute)
			f.AllRun(first)
		})
	}
}

// A door's local copy is a fallback too.
func TestLocalCopyOfANewDaemonSet(t *testing.T) {
	agenttest.WithTags(t, 1, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		stale := runtimetest.Digest(agenttest.Latest, "stale")
		f.Hosts[0].Fake.SetPresent(agenttest.Latest, stale)
		tags.SetAway(true)
		put(f.Hosts[0], agenttest.WebOf(agenttest.Latest, ""))
		f.AllRun(stale)
		reports(f, "FallbackImage", "connection refused")
		tags.SetAway(false)
		completes(f, time.Minute, runtimetest.Digest(agenttest.Latest, ""))
	})
}

// So is the local copy of a host that is no door. The doors do not know its digest.
func TestLocalCopyOfAPlainHost(t *testing.T) {
	agenttest.WithTags(t, 1, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		plain, stale := f.Add("plain", false), runtimetest.Digest(agenttest.Latest, "stale")
		plain.Fake.UseTags(tags)
		plain.Fake.SetPresent(agenttest.Latest, stale)
		f.Within(time.Minute, "all are ready", f.AllReady)
		tags.SetAway(true)
		put(f.Hosts[0], agenttest.WebOf(agenttest.Latest, ""))
		time.Sleep(5 * time.Second)
		reports(f, "RegistryUnreachable", "connection refused")
		time.Sleep(time.Minute)
		if !plain.RunsDigest(stale) {
			t.Error("the local copy does not start")
		}
		if c, status := imagesCondition(plain), plain.FleetStatus(); c.Reason != "LocalImages" || status.DaemonSets[0].Message != c.Message {
			t.Errorf("the condition is %+v, and picket status reports %+v", c, status.DaemonSets)
		}
		tags.SetAway(false)
		completes(f, 6*time.Minute, runtimetest.Digest(agenttest.Latest, ""))
	})
}

// An imported image needs no registry, whatever the pull policy. That is shown, and is no problem.
func TestImportedImageWithPolicyAlways(t *testing.T) {
	agenttest.WithTags(t, 1, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		h := f.Hosts[0]
		tags.SetRefusal(http.StatusNotFound, 0)
		h.Imports(agenttest.Latest, "ours")
		for _, change := range []string{"1", "2"} {
			put(h, changed(agenttest.Latest, change))
			time.Sleep(time.Minute)
			status := h.FleetStatus()
			if !h.RunsDigest(runtimetest.Digest(agenttest.Latest, "ours")) || !h.RolledOut() || !status.OK || status.DaemonSets[0].Message != "" {
				t.Errorf("picket status reports %+v", status)
			}
			if c := imagesCondition(h); c.Reason != "ImportedImage" || !strings.Contains(c.Message, "answered 404") {
				t.Errorf("the condition is %+v", c)
			}
		}
	})
}

func TestImportOfAStandaloneHostOutlastsInit(t *testing.T) {
	agenttest.WithFleet(t, 0, func(t *testing.T, f *agenttest.Fleet) {
		h, tags := f.Prepare("host-01", true), &runtimetest.Tags{}
		h.Fake.UseTags(tags)
		tags.SetAway(true)
		agenttest.Certify(t, h.Config, nil)
		f.Hosts = append(f.Hosts, h)
		h.Boot()
		h.Imports(agenttest.Latest, "ours")

		h.RestartAfter(func() error { h.Certify(true); return nil })
		time.Sleep(time.Minute)
		put(h, changed(agenttest.Latest, "1"))
		time.Sleep(time.Minute)
		if !h.RolledOut() || imagesCondition(h).Reason != "ImportedImage" {
			t.Errorf("the rollout is not complete: %+v", imagesCondition(h))
		}
	})
}

func TestImportOutlastsItsDoor(t *testing.T) {
	agenttest.WithTags(t, 2, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		lost, door, ours := f.Hosts[0], f.Hosts[1], runtimetest.Digest(agenttest.Latest, "ours")
		tags.SetAway(true)
		door.Imports(agenttest.Latest, "ours")
		time.Sleep(5 * time.Second)
		lost.Imports(agenttest.Latest, "ours")
		for _, change := range []string{"1", "2"} {
			put(lost, changed(agenttest.Latest, change))
			time.Sleep(time.Minute)
		}
		f.AllRun(ours)
		lost.PowerCut()
		time.Sleep(time.Minute)
		agenttest.MustSucceed(t, door.Delete(nodes.Resource, "", lost.Config.Node.Name))
		if time.Sleep(6 * time.Minute); !door.RolledOut() || imagesCondition(door).Reason != "ImportedImage" {
			t.Errorf("the rollout is no longer complete: %+v", imagesCondition(door))
		}
	})
}

// Without a door's decision a fallback would be neither shown nor retried, so the host waits.
func TestHostDoesNotFallBackByItself(t *testing.T) {
	agenttest.WithTags(t, 1, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		door, plain := f.Hosts[0], f.Add("a-plain", false)
		plain.Fake.UseTags(tags)
		f.Within(time.Minute, "all are ready", f.AllReady)
		start(f, agenttest.Latest)
		door.Fake.SetHang("resolve busybox", true)
		tags.SetAway(true)
		put(door, agenttest.Restarted(agenttest.Latest, "1"))
		time.Sleep(time.Second)
		door.Kill()
		if err := plain.Delete(pods.Resource, "default", plain.OwnPod().Name); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Minute)
		if len(plain.Running()) != 0 {
			t.Error("the new revision runs on a local copy")
		}
		second := tags.Move(agenttest.Latest, "2")
		tags.SetAway(false)
		f.Within(6*time.Minute, "the new image runs", func() bool { return plain.RunsDigest(second) })
	})
}

// A tag is pushed with an image that no host can pull, and then again with a good one.
func TestUnusableDigestIsNotKept(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	const ref = "busybox:2"
	for name, retry := range map[string]func(f *agenttest.Fleet){
		"by itself":       func(*agenttest.Fleet) { time.Sleep(6 * time.Minute) },
		"rollout restart": func(f *agenttest.Fleet) { put(f.Hosts[1], agenttest.Restarted(ref, "1")) },
		"undo and apply again": func(f *agenttest.Fleet) {
			put(f.Hosts[1], agenttest.WebOf("busybox:1", ""))
			completes(f, 10*time.Second, runtimetest.Digest("busybox:1", ""))
			put(f.Hosts[1], agenttest.WebOf(ref, ""))
		},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithTags(t, 3, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
				start(f, "busybox:1")
				tags.Break(runtimetest.Digest(ref, ""))
				put(f.Hosts[0], agenttest.WebOf(ref, ""))
				time.Sleep(6 * time.Minute)
				fixed := tags.Move(ref, "fixed")
				retry(f)
				completes(f, 20*time.Second, fixed)
			})
		})
	}
}

// An image that was pulled but never started is not kept either.
func TestDigestThatNeverStartedIsNotKept(t *testing.T) {
	const ref = "busybox:2"
	agenttest.WithTags(t, 2, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		start(f, "busybox:1")
		f.Hosts[0].Fake.SetFail("start", errors.New("exec format error"))
		put(f.Hosts[0], agenttest.WebOf(ref, ""))
		time.Sleep(time.Minute)
		fixed := tags.Move(ref, "fixed")
		put(f.Hosts[0], agenttest.Restarted(ref, "1"))
		f.Hosts[0].Fake.SetFail("start", nil)
		completes(f, time.Minute, fixed)
	})
}

// The revision that an undo returns to is never moved to the tag's newer image: that is the image that was undone.
func TestUndoToAnImageThatIsGone(t *testing.T) {
	agenttest.WithTags(t, 1, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		h, first := f.Hosts[0], start(f, agenttest.Latest)
		second := tags.Move(agenttest.Latest, "2")
		put(h, agenttest.Restarted(agenttest.Latest, "1"))
		completes(f, time.Minute, second)
		tags.Remove(first)
		h.Fake.UseTags(tags) // removes its images
		put(h, agenttest.WebOf(agenttest.Latest, ""))
		time.Sleep(time.Hour)
		if h.RolledOut() || len(h.DaemonSet("web").Spec.Template.Annotations) > 0 {
			t.Errorf("the undo was overridden: %+v", h.DaemonSet("web").Spec.Template.Annotations)
		}
	})
}

func TestFirstHostAsksAtOnce(t *testing.T) {
	agenttest.WithFleet(t, 0, func(t *testing.T, f *agenttest.Fleet) {
		h, tags := f.Prepare("host-01", true), &runtimetest.Tags{}
		h.Config.Cluster.Join = []string{f.Net.Host("host-02").Addr().String() + ":9745"}
		h.Fake.UseTags(tags)
		f.Hosts = append(f.Hosts, h)
		h.Boot()
		h.Apply(agenttest.WebOf(agenttest.Latest, ""))
		completes(f, time.Second, runtimetest.Digest(agenttest.Latest, ""))
	})
}

// `picket image pull` does not spread a door's local copy as what the tag means now.
func TestImagePullDoesNotFallBack(t *testing.T) {
	agenttest.WithTags(t, 1, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		h := f.Hosts[0]
		b := &agent.Backend{Loop: h.Loop, Runtime: h.Fake}
		stale := runtimetest.Digest(agenttest.Latest, "stale")
		h.Fake.SetPresent(agenttest.Latest, stale)
		tags.SetAway(true)
		if digest, err := b.ResolveImage(t.Context(), agenttest.Latest); err == nil || !strings.Contains(err.Error(), agenttest.Latest+"@"+stale) {
			t.Errorf("got %s, %v, want an error that names the local copy", digest, err)
		}
		h.Imports(agenttest.Latest, "ours")
		if digest, err := b.ResolveImage(t.Context(), agenttest.Latest); err != nil || digest != runtimetest.Digest(agenttest.Latest, "ours") {
			t.Errorf("got %s, %v, want the imported image", digest, err)
		}
	})
}

// A pod of a deleted DaemonSet that is still terminating says nothing about the tag of the next one.
func TestRecreatedDaemonSetAsksAgain(t *testing.T) {
	agenttest.WithTags(t, 1, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		h := f.Hosts[0]
		start(f, agenttest.Latest)
		second := tags.Move(agenttest.Latest, "2")
		h.Fake.SetHang("signal", true)
		if err := h.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		put(h, agenttest.WebOf(agenttest.Latest, ""))
		time.Sleep(time.Second)
		h.Fake.SetHang("signal", false)
		completes(f, 5*time.Minute, second)
	})
}

// A host may receive the images of a new revision before the revision. The fallback must not look confirmed in between.
func TestFallbackStaysUntilTheNextRevisionArrives(t *testing.T) {
	agenttest.WithTags(t, 1, func(t *testing.T, f *agenttest.Fleet, registry *runtimetest.Tags) {
		h := f.Hosts[0]
		start(f, agenttest.Latest)
		registry.SetAway(true)
		put(h, changed(agenttest.Latest, "1"))
		time.Sleep(time.Minute)
		revision, second := h.Own().Revision, registry.Move(agenttest.Latest, "2")
		registry.SetAway(false)
		completes(f, 6*time.Minute, second)
		if c := tags.ImagesOfRevision(h.Loop.Tags.Digests.Get(agenttest.Web), revision).Condition(); c.Reason != reasons.FallbackImage {
			t.Errorf("the replaced revision shows %+v", c)
		}
	})
}
