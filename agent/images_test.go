package agent

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/images/tags"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/store/conflicts"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime/runtimetest"
)

// withTags runs f with a new fleet whose hosts pull from one registry.
func withTags(t *testing.T, n int, f func(t *testing.T, f *testFleet, tags *runtimetest.Tags)) {
	t.Helper()
	withFleet(t, n, func(t *testing.T, fleet *testFleet) {
		tags := &runtimetest.Tags{}
		for _, h := range fleet.hosts {
			h.fake.UseTags(tags)
		}
		fleet.within(time.Second, "all know what tags mean", func() bool {
			return fleet.everywhere(func(h *fleetHost) bool { return h.loop.tags.Digests.IsEnabled() })
		})
		f(t, fleet, tags)
	})
}

// put writes a DaemonSet as the API does, which also looks at the images of this host.
func (h *fleetHost) put(text string) {
	h.t.Helper()
	for _, o := range h.objects(text) {
		ref := manifest.RefOf(o)
		_, exists := h.loop.Cache.Get(objects.Resources[ref.Kind], ref.Namespace, ref.Name)
		manifest.Default(o)
		w := api.Write{Resource: objects.Resources[ref.Kind], Namespace: ref.Namespace, Name: ref.Name, Object: o, Create: !exists, Author: "tester"}
		if _, err := (&backend{loop: h.loop}).Write(h.t.Context(), w); err != nil {
			h.t.Fatalf("%s: %v", ref, err)
		}
	}
}

// runsDigest reports whether the one container that runs on a host has the image with a digest.
func (h *fleetHost) runsDigest(digest string) bool {
	list := h.running()
	return len(list) == 1 && strings.HasSuffix(list[0].ImageRef, "@"+digest)
}

// allRun waits until all hosts run the image with a digest, and are done with it.
func (f *testFleet) allRun(digest string) time.Duration {
	f.t.Helper()
	return f.within(time.Minute, "all run "+digest, func() bool {
		return f.everywhere(func(h *fleetHost) bool { return h.runsDigest(digest) && h.own().Available }) && f.statusesArrived()
	})
}

const latest = "busybox:latest"

// restarted is the DaemonSet as `kubectl rollout restart` leaves it.
func restarted(image, at string) string {
	return strings.Replace(webOf(image, ""), "metadata: {labels: {app: web}}", `metadata: {labels: {app: web}, annotations: {"kubectl.kubernetes.io/restartedAt": "`+at+`"}}`, 1)
}

// A tag that moves in the middle of an update gives no host another program. The registry is asked once for each revision.
func TestATagMovesDuringAnUpdate(t *testing.T) {
	longtest.SkipIfShort(t)
	withTags(t, 5, func(t *testing.T, f *testFleet, registry *runtimetest.Tags) {
		f.hosts[1].put(webOf(latest, ""))
		first := runtimetest.Digest(latest, "")
		t.Logf("started within %s", f.allRun(first))
		if n := registry.Asked(latest); n != 1 {
			t.Errorf("the registry was asked %d times", n)
		}
		second := registry.Move(latest, "2")
		f.hosts[2].put(restarted(latest, "1"))
		f.within(time.Minute, "one host has it", func() bool {
			return slices.ContainsFunc(f.hosts, func(h *fleetHost) bool { return h.runsDigest(second) })
		})
		third := registry.Move(latest, "3")
		f.allRun(second)
		if n := registry.Asked(latest); n != 1 {
			t.Errorf("the registry was asked %d times", n)
		}

		// A pod that is made anew, and a host that comes later, have it too.
		if err := f.hosts[0].delete(pods.Resource, "default", f.hosts[0].ownPod().Name); err != nil {
			t.Fatal(err)
		}
		late := f.prepare("host-06", true)
		late.fake.UseTags(registry)
		f.hosts = append(f.hosts, late)
		late.boot()
		f.allRun(second)
		if n := registry.Asked(latest); n != 0 {
			t.Errorf("the registry was asked %d times", n)
		}

		// The revision before means what it meant.
		f.hosts[3].put(webOf(latest, ""))
		f.allRun(first)
		f.hosts[3].put(restarted(latest, "2"))
		f.allRun(third)
		for _, h := range f.hosts {
			c := h.daemonSet("web").Status.Conditions
			i := slices.IndexFunc(c, func(c appsv1.DaemonSetCondition) bool { return c.Type == tags.ConditionImages })
			if i < 0 || c[i].Status != corev1.ConditionTrue || c[i].Message != latest+" is "+third {
				t.Errorf("%s shows %+v", h.cfg.Node.Name, c)
			}
		}
	})
}

// With IfNotPresent, what the accepting host has counts, and nobody waits for a registry. A new revision keeps it.
func TestAnImageThatIsPresent(t *testing.T) {
	withTags(t, 3, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		ours := runtimetest.Digest("busybox:1", "ours")
		f.hosts[1].fake.SetPresent("busybox:1", ours)
		f.hosts[0].fake.SetPresent("busybox:1", runtimetest.Digest("busybox:1", "of last year"))
		f.hosts[1].put(webOf("busybox:1", ""))
		if digest := f.hosts[1].loop.tags.Digests.Get(web).Latest("busybox:1"); digest != ours {
			t.Errorf("it was not written with the DaemonSet: %q", digest)
		}
		f.allRun(ours)
		if e := f.hosts[1].eventsOf("ImagesResolved"); len(e) > 0 {
			t.Errorf("what was known at once is told as news: %q", e)
		}
		why, err := (&backend{loop: f.hosts[2].loop}).Why(t.Context(), web)
		if err != nil || !slices.Equal(why.Images, []daemonset.WhyImage{{Reference: "busybox:1", Digest: ours}}) {
			t.Errorf("%+v, %v", why, err)
		}
		var pinned []string
		err = f.hosts[2].do(func() (err error) { pinned, err = f.hosts[2].loop.tags.PinnedImages(); return err })
		if err != nil || !slices.Contains(pinned, "busybox:1@"+ours) {
			t.Errorf("a full disk may cost the image: %v, %v", pinned, err)
		}
		f.hosts[0].put(restarted("busybox:1", "1"))
		f.allRun(ours)
		if n := tags.Asked("busybox:1"); n != 0 {
			t.Errorf("the registry was asked %d times", n)
		}
	})
}

// An archive in imagesDir decides for its host alone, also when that is the one that tells what tags mean: with each policy, in a fleet that was
// just raised, and without a registry.
func TestAnArchiveIsForItsHostAlone(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	hotfix := runtimetest.Digest("busybox", "hotfix")
	for _, ref := range []string{latest, "busybox:1"} {
		withTags(t, 3, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
			first := runtimetest.Digest(ref, "")
			f.hosts[0].fake.SetArchive(ref, hotfix)
			only := func(want string) func() bool {
				return func() bool {
					return f.hosts[0].runsDigest(hotfix) && f.hosts[1].runsDigest(want) && f.hosts[2].runsDigest(want)
				}
			}
			f.hosts[0].put(webOf(ref, ""))
			f.within(time.Minute, "the others run the registry's", only(first))
			f.hosts[0].put(restarted(ref, "1"))
			f.within(time.Minute, "they still do", func() bool { return f.hosts[1].webReady(3, 3) && only(first)() })

			tags.SetAway(true)
			f.hosts[0].fake.SetArchive("busybox:2", hotfix)
			f.hosts[0].put(webOf("busybox:2", ""))
			f.within(time.Minute, "the host has its own", func() bool { return f.hosts[0].runsDigest(hotfix) })
			time.Sleep(10 * time.Minute)
			if d := f.hosts[0].loop.tags.Digests.Get(web).Latest("busybox:2"); d != "" {
				t.Errorf("it told the others to run %s", d)
			}
		})
	}
}

// Hosts with an old copy of the image wait for what the registry says, also when that takes some time. With policy IfNotPresent, they would run
// the copy for good.
func TestOldCopiesDoNotRun(t *testing.T) {
	withTags(t, 3, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		for _, h := range f.hosts[1:] {
			h.fake.SetPresent("busybox:1", runtimetest.Digest("busybox:1", "of last year"))
		}
		tags.SetSlow(15 * time.Second)
		f.hosts[0].put(webOf("busybox:1", ""))
		f.allRun(runtimetest.Digest("busybox:1", ""))
	})
}

// When the image of a revision is gone, its pods say what helps, and that helps.
func TestAnImageIsGone(t *testing.T) {
	withTags(t, 3, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		f.hosts[0].put(webOf("busybox:1", ""))
		first := runtimetest.Digest("busybox:1", "")
		f.allRun(first)
		second := tags.Move("busybox:1", "2")
		tags.Remove(first)
		late := f.prepare("host-04", true)
		late.fake.UseTags(tags)
		f.hosts = append(f.hosts, late)
		late.boot()
		f.within(time.Minute, "it has a pod", func() bool { return late.webReady(3, 4) })
		f.within(time.Minute, "the pod says what to do", func() bool {
			p := late.ownPod()
			return len(p.Status.ContainerStatuses) == 1 && p.Status.ContainerStatuses[0].State.Waiting != nil &&
				strings.Contains(p.Status.ContainerStatuses[0].State.Waiting.Message, "picket rollout restart -n default daemonset/web")
		})
		time.Sleep(time.Second) // somebody reads that
		f.hosts[1].put(restarted("busybox:1", "1"))
		f.allRun(second)
	})
}

// A host that cannot pull, as with a full disk, moves no tag for the others: the registry still has the image.
func TestAHostThatCannotPullMovesNoTag(t *testing.T) {
	withTags(t, 3, func(t *testing.T, f *testFleet, registry *runtimetest.Tags) {
		first := runtimetest.Digest("busybox:1", "")
		f.hosts[2].fake.SetFail("image", errors.New("no space left on device"))
		f.hosts[0].put(webOf("busybox:1", ""))
		f.within(time.Minute, "it lacks the image", func() bool {
			lacks := false
			_ = f.hosts[0].do(func() error {
				lacks = tags.NewImageHistory(f.hosts[0].loop.tags, objects.Images{}, f.hosts[0].loop.specs.Entries[web]).CannotPull()
				return nil
			})
			return lacks && f.hosts[0].runsDigest(first) && f.hosts[1].runsDigest(first)
		})
		registry.Move("busybox:1", "2")
		f.hosts[0].put(restarted("busybox:1", "1"))
		f.hosts[2].fake.SetFail("image", nil)
		f.allRun(first)
	})
}

// Doors that could not ask the registry ask again, and have what hosts do by themselves end.
func TestTheRegistryComesBack(t *testing.T) {
	withTags(t, 3, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		tags.SetAway(true)
		for _, h := range f.hosts {
			h.fake.SetFail("image", errors.New("no route to host")) // no pod tells what its tag means
		}
		f.hosts[0].put(webOf(latest, ""))
		time.Sleep(5 * time.Minute)
		tags.SetAway(false)
		f.within(10*time.Minute, "all know it", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				return h.loop.tags.Digests.Get(web).Latest(latest) == runtimetest.Digest(latest, "")
			})
		})
	})
}

// Without a registry nobody can tell what a tag means: hosts that have an image of the name run it, and the first door that does decides.
func TestNobodyKnowsATag(t *testing.T) {
	withTags(t, 3, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		tags.SetAway(true)
		ours := runtimetest.Digest("busybox:1", "ours")
		f.hosts[1].fake.SetPresent("busybox:1", ours)
		f.hosts[0].put(webOf("busybox:1", ""))
		f.within(10*time.Second, "the host that has it runs it", func() bool { return f.hosts[1].runsDigest(ours) })
		tags.SetAway(false)
		f.within(10*time.Minute, "all run it", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.runsDigest(ours) })
		})
	})
}

// Two doors write at once, and each knows another image: all hosts agree in the end, also after a restart.
func TestTwoDoorsResolveAtOnce(t *testing.T) {
	withTags(t, 4, func(t *testing.T, f *testFleet, _ *runtimetest.Tags) {
		for i, at := range []int{0, 3} {
			f.hosts[at].fake.SetPresent("busybox:1", runtimetest.Digest("busybox:1", []string{"a", "b"}[i]))
		}
		f.net.Partition([]string{"host-01", "host-02"}, []string{"host-03", "host-04"})
		f.hosts[0].put(webOf("busybox:1", ""))
		f.hosts[3].put(webOf("busybox:1", ""))
		f.net.Heal()
		agreed := func() bool {
			digest := f.hosts[0].loop.tags.Digests.Get(web).Latest("busybox:1")
			return digest != "" && f.everywhere(func(h *fleetHost) bool { return h.loop.tags.Digests.Get(web).Latest("busybox:1") == digest })
		}
		f.within(5*time.Minute, "all have the same", agreed)
		digest := f.hosts[0].loop.tags.Digests.Get(web).Latest("busybox:1")
		f.hosts[1].kill()
		f.hosts[1].boot()
		if e := f.hosts[1].eventsOf("ImagesResolved"); len(e) > 0 {
			t.Errorf("a restart is no news: %q", e)
		}
		f.hosts[2].put(restarted("busybox:1", "1"))
		f.allRun(digest)
	})
}

// The door that was to ask dies: another one does.
func TestADoorDiesBeforeItAsks(t *testing.T) {
	withTags(t, 4, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		f.hosts[0].fake.SetHang("resolve busybox", true)
		f.hosts[0].put(webOf(latest, ""))
		f.within(time.Second, "the others have it", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				_, ok := h.loop.Cache.Get(objects.ResourceDaemonSets, "default", "web")
				return ok
			})
		})
		f.hosts[0].kill()
		f.within(time.Minute, "another door has asked", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.loop.tags.Digests.Get(web).Latest(latest) != "" })
		})
		f.allRun(runtimetest.Digest(latest, ""))
		t.Logf("asked %d times", tags.Asked(latest))
	})
}

// What a host wrote that was deleted since is signed anew, so that hosts that join later know it too.
func TestImagesOutliveTheirWriter(t *testing.T) {
	withTags(t, 3, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		f.hosts[1].put(webOf(latest, ""))
		first := runtimetest.Digest(latest, "")
		f.allRun(first)
		f.hosts[1].kill()
		f.within(time.Minute, "it is missed", func() bool { return f.hosts[0].nodeReady("host-02") != corev1.ConditionTrue })
		if err := f.hosts[0].delete(nodes.Resource, "", "host-02"); err != nil {
			t.Fatal(err)
		}
		f.within(10*time.Minute, "another host has signed it", func() bool {
			o, _ := f.hosts[2].loop.Store.Get(objects.ImagesKey(web))
			return o.Origin != "host-02" && f.hosts[2].loop.tags.Digests.Get(web).Latest(latest) == first
		})
		tags.Move(latest, "2")
		late := f.prepare("host-04", true)
		late.fake.UseTags(tags)
		f.hosts = append(f.hosts, late)
		late.boot()
		f.allRun(first)
	})
}

// Beside a host that does not know it nothing is stored, and every host asks as before. When that host is upgraded, nothing starts anew, and what
// runs is what the tag means.
func TestTagsBesideAnOldPicketd(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		tags := &runtimetest.Tags{}
		for _, h := range f.hosts {
			h.fake.UseTags(tags)
		}
		old := f.hosts[2]
		old.becomes(0)
		old.fake.UseTags(tags)
		f.within(time.Minute, "it is known", func() bool {
			return !f.hosts[0].loop.tags.Digests.IsEnabled() && !f.hosts[1].loop.tags.Digests.IsEnabled()
		})
		f.hosts[0].put(webOf(latest, ""))
		f.allRun(runtimetest.Digest(latest, ""))
		if n := tags.Asked(latest); n < 3 {
			t.Errorf("the registry was asked %d times", n)
		}
		if _, ok := f.hosts[0].loop.Store.Get(objects.ImagesKey(web)); ok {
			t.Error("it was stored")
		}
		pods := map[string]bool{}
		for _, h := range f.hosts {
			pods[h.ownPod().Name] = true
		}
		tags.Move(latest, "2")
		old.becomes(fleetlevel.Known)
		f.within(time.Minute, "it is stored", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				return h.loop.tags.Digests.Get(web).Latest(latest) == runtimetest.Digest(latest, "")
			})
		})
		for _, h := range f.hosts {
			if !pods[h.ownPod().Name] || !h.runsDigest(runtimetest.Digest(latest, "")) {
				t.Errorf("%s has another pod", h.cfg.Node.Name)
			}
		}
	})
}

// What was stored of a DaemonSet that was deleted does not count for the next one of the name, and goes.
func TestImagesOfADeletedDaemonSet(t *testing.T) {
	withTags(t, 2, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		f.hosts[0].put(webOf(latest, ""))
		f.allRun(runtimetest.Digest(latest, ""))
		if e := f.hosts[0].eventsOf("ImagesResolved"); !slices.Equal(e, []string{latest + " is " + runtimetest.Digest(latest, "")}) {
			t.Errorf("the registry's answer is told as %q", e)
		}
		if err := f.hosts[1].delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		f.within(time.Minute, "it is gone", func() bool { return f.everywhere(func(h *fleetHost) bool { return len(h.running()) == 0 }) })
		second := tags.Move(latest, "2")
		f.hosts[0].put(webOf(latest, ""))
		f.allRun(second)
		if err := f.hosts[1].delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		f.within(conflicts.PruneAfter+time.Minute, "nothing is left of its images", func() bool {
			return f.everywhere(func(h *fleetHost) bool { _, ok := h.loop.Store.Get(objects.ImagesKey(web)); return !ok })
		})
	})
}

// References with a digest, and those with policy Never, need nobody to ask.
func TestTagsOfATemplate(t *testing.T) {
	text := `containers:
      - {name: a, image: "app:1"}
      - {name: b, image: "app:1", imagePullPolicy: Always}
      - {name: c, image: app}
      - {name: d, image: "app@sha256:0123456789012345678901234567890123456789012345678901234567890123"}
      - {name: e, image: "other:1", imagePullPolicy: Never}
      initContainers:
      - {name: f, image: "init:1"}
      volumes:
      - {name: g, image: {reference: "data:1"}}`
	file, err := manifest.Decode("test.yaml", []byte(strings.Split(webOf("", text), "      hostNetwork")[0]))
	if err != nil {
		t.Fatal(err)
	}
	got := tags.InTemplate(&file.Objects[0].(*appsv1.DaemonSet).Spec.Template)
	want := map[string]corev1.PullPolicy{"app:1": "Always", "app": "Always", "init:1": "IfNotPresent", "data:1": "IfNotPresent"}
	for ref, policy := range want {
		if got[ref] != policy {
			t.Errorf("%s: %q, want %q", ref, got[ref], policy)
		}
	}
	if len(got) != len(want) {
		t.Errorf("%v", got)
	}
}
