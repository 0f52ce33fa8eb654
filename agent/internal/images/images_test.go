package images

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/images/tags"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/store/conflicts"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime/runtimetest"
)

// put writes a DaemonSet as the API does, which also looks at the images of this host.
func put(h *agenttest.FleetHost, text string) {
	h.T.Helper()
	for _, o := range h.Objects(text) {
		ref := manifest.RefOf(o)
		_, exists := h.Loop.Cache.Get(objects.Resources[ref.Kind], ref.Namespace, ref.Name)
		manifest.Default(o)
		w := cache.Write{Resource: objects.Resources[ref.Kind], Namespace: ref.Namespace, Name: ref.Name, Object: o, Create: !exists, Author: "tester"}
		if _, err := (&agent.Backend{Loop: h.Loop}).Write(h.T.Context(), w); err != nil {
			h.T.Fatalf("%s: %v", ref, err)
		}
	}
}

// A tag that moves in the middle of an update gives no host another program. The registry is asked once for each revision.
func TestATagMovesDuringAnUpdate(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithTags(t, 5, func(t *testing.T, f *agenttest.Fleet, registry *runtimetest.Tags) {
		put(f.Hosts[1], agenttest.WebOf(agenttest.Latest, ""))
		first := runtimetest.Digest(agenttest.Latest, "")
		t.Logf("started within %s", f.AllRun(first))
		if n := registry.Asked(agenttest.Latest); n != 1 {
			t.Errorf("the registry was asked %d times", n)
		}
		second := registry.Move(agenttest.Latest, "2")
		put(f.Hosts[2], agenttest.Restarted(agenttest.Latest, "1"))
		f.Within(time.Minute, "one host has it", func() bool {
			return slices.ContainsFunc(f.Hosts, func(h *agenttest.FleetHost) bool { return h.RunsDigest(second) })
		})
		third := registry.Move(agenttest.Latest, "3")
		f.AllRun(second)
		if n := registry.Asked(agenttest.Latest); n != 1 {
			t.Errorf("the registry was asked %d times", n)
		}

		// A pod that is made anew, and a host that comes later, have it too.
		if err := f.Hosts[0].Delete(pods.Resource, "default", f.Hosts[0].OwnPod().Name); err != nil {
			t.Fatal(err)
		}
		late := f.Prepare("host-06", true)
		late.Fake.UseTags(registry)
		f.Hosts = append(f.Hosts, late)
		late.Boot()
		f.AllRun(second)
		if n := registry.Asked(agenttest.Latest); n != 0 {
			t.Errorf("the registry was asked %d times", n)
		}

		// The revision before means what it meant.
		put(f.Hosts[3], agenttest.WebOf(agenttest.Latest, ""))
		f.AllRun(first)
		put(f.Hosts[3], agenttest.Restarted(agenttest.Latest, "2"))
		f.AllRun(third)
		for _, h := range f.Hosts {
			c := h.DaemonSet("web").Status.Conditions
			i := slices.IndexFunc(c, func(c appsv1.DaemonSetCondition) bool { return c.Type == tags.ConditionImages })
			if i < 0 || c[i].Status != corev1.ConditionTrue || c[i].Message != agenttest.Latest+" is "+third {
				t.Errorf("%s shows %+v", h.Config.Node.Name, c)
			}
		}
	})
}

// With IfNotPresent, what the accepting host has counts, and nobody waits for a registry. A new revision keeps it.
func TestAnImageThatIsPresent(t *testing.T) {
	agenttest.WithTags(t, 3, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		ours := runtimetest.Digest("busybox:1", "ours")
		f.Hosts[1].Fake.SetPresent("busybox:1", ours)
		f.Hosts[0].Fake.SetPresent("busybox:1", runtimetest.Digest("busybox:1", "of last year"))
		put(f.Hosts[1], agenttest.WebOf("busybox:1", ""))
		if digest := f.Hosts[1].Loop.Tags.Digests.Get(agenttest.Web).Latest("busybox:1"); digest != ours {
			t.Errorf("it was not written with the DaemonSet: %q", digest)
		}
		f.AllRun(ours)
		if e := f.Hosts[1].EventsOf("ImagesResolved"); len(e) > 0 {
			t.Errorf("what was known at once is told as news: %q", e)
		}
		why, err := (&agent.Backend{Loop: f.Hosts[2].Loop}).Why(t.Context(), agenttest.Web)
		if err != nil || !slices.Equal(why.Images, []whyinfo.Image{{Reference: "busybox:1", Digest: ours}}) {
			t.Errorf("%+v, %v", why, err)
		}
		var pinned []string
		err = f.Hosts[2].Do(func() (err error) { pinned, err = f.Hosts[2].Loop.Tags.PinnedImages(); return err })
		if err != nil || !slices.Contains(pinned, "busybox:1@"+ours) {
			t.Errorf("a full disk may cost the image: %v, %v", pinned, err)
		}
		put(f.Hosts[0], agenttest.Restarted("busybox:1", "1"))
		f.AllRun(ours)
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
	for _, ref := range []string{agenttest.Latest, "busybox:1"} {
		agenttest.WithTags(t, 3, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
			first := runtimetest.Digest(ref, "")
			f.Hosts[0].Fake.SetArchive(ref, hotfix)
			only := func(want string) func() bool {
				return func() bool {
					return f.Hosts[0].RunsDigest(hotfix) && f.Hosts[1].RunsDigest(want) && f.Hosts[2].RunsDigest(want)
				}
			}
			put(f.Hosts[0], agenttest.WebOf(ref, ""))
			f.Within(time.Minute, "the others run the registry's", only(first))
			put(f.Hosts[0], agenttest.Restarted(ref, "1"))
			f.Within(time.Minute, "they still do", func() bool { return f.Hosts[1].WebReady(3, 3) && only(first)() })

			tags.SetAway(true)
			f.Hosts[0].Fake.SetArchive("busybox:2", hotfix)
			put(f.Hosts[0], agenttest.WebOf("busybox:2", ""))
			f.Within(time.Minute, "the host has its own", func() bool { return f.Hosts[0].RunsDigest(hotfix) })
			time.Sleep(10 * time.Minute)
			if d := f.Hosts[0].Loop.Tags.Digests.Get(agenttest.Web).Latest("busybox:2"); d != "" {
				t.Errorf("it told the others to run %s", d)
			}
		})
	}
}

// Hosts with an old copy of the image wait for what the registry says, also when that takes some time. With policy IfNotPresent, they would run
// the copy for good.
func TestOldCopiesDoNotRun(t *testing.T) {
	agenttest.WithTags(t, 3, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		for _, h := range f.Hosts[1:] {
			h.Fake.SetPresent("busybox:1", runtimetest.Digest("busybox:1", "of last year"))
		}
		tags.SetSlow(15 * time.Second)
		put(f.Hosts[0], agenttest.WebOf("busybox:1", ""))
		f.AllRun(runtimetest.Digest("busybox:1", ""))
	})
}

// When the image of a revision is gone, its pods say what helps, and that helps.
func TestAnImageIsGone(t *testing.T) {
	agenttest.WithTags(t, 3, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		put(f.Hosts[0], agenttest.WebOf("busybox:1", ""))
		first := runtimetest.Digest("busybox:1", "")
		f.AllRun(first)
		second := tags.Move("busybox:1", "2")
		tags.Remove(first)
		late := f.Prepare("host-04", true)
		late.Fake.UseTags(tags)
		f.Hosts = append(f.Hosts, late)
		late.Boot()
		f.Within(time.Minute, "it has a pod", func() bool { return late.WebReady(3, 4) })
		f.Within(time.Minute, "the pod says what to do", func() bool {
			p := late.OwnPod()
			return len(p.Status.ContainerStatuses) == 1 && p.Status.ContainerStatuses[0].State.Waiting != nil &&
				strings.Contains(p.Status.ContainerStatuses[0].State.Waiting.Message, "picket rollout restart -n default daemonset/web")
		})
		time.Sleep(time.Second) // somebody reads that
		put(f.Hosts[1], agenttest.Restarted("busybox:1", "1"))
		f.AllRun(second)
	})
}

// A host that cannot pull, as with a full disk, moves no tag for the others: the registry still has the image.
func TestAHostThatCannotPullMovesNoTag(t *testing.T) {
	agenttest.WithTags(t, 3, func(t *testing.T, f *agenttest.Fleet, registry *runtimetest.Tags) {
		first := runtimetest.Digest("busybox:1", "")
		f.Hosts[2].Fake.SetFail("image", errors.New("no space left on device"))
		put(f.Hosts[0], agenttest.WebOf("busybox:1", ""))
		f.Within(time.Minute, "it lacks the image", func() bool {
			lacks := false
			_ = f.Hosts[0].Do(func() error {
				lacks = tags.NewImageHistory(f.Hosts[0].Loop.Tags, objects.Images{}, f.Hosts[0].Loop.Specs.Entries[agenttest.Web]).CannotPull()
				return nil
			})
			return lacks && f.Hosts[0].RunsDigest(first) && f.Hosts[1].RunsDigest(first)
		})
		registry.Move("busybox:1", "2")
		put(f.Hosts[0], agenttest.Restarted("busybox:1", "1"))
		f.Hosts[2].Fake.SetFail("image", nil)
		f.AllRun(first)
	})
}

// Doors that could not ask the registry ask again, and have what hosts do by themselves end.
func TestTheRegistryComesBack(t *testing.T) {
	agenttest.WithTags(t, 3, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		tags.SetAway(true)
		for _, h := range f.Hosts {
			h.Fake.SetFail("image", errors.New("no route to host")) // no pod tells what its tag means
		}
		put(f.Hosts[0], agenttest.WebOf(agenttest.Latest, ""))
		time.Sleep(5 * time.Minute)
		tags.SetAway(false)
		f.Within(10*time.Minute, "all know it", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return h.Loop.Tags.Digests.Get(agenttest.Web).Latest(agenttest.Latest) == runtimetest.Digest(agenttest.Latest, "")
			})
		})
	})
}

// Without a registry nobody can tell what a tag means: hosts that have an image of the name run it, and the first door that does decides.
func TestNobodyKnowsATag(t *testing.T) {
	agenttest.WithTags(t, 3, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		tags.SetAway(true)
		ours := runtimetest.Digest("busybox:1", "ours")
		f.Hosts[1].Fake.SetPresent("busybox:1", ours)
		put(f.Hosts[0], agenttest.WebOf("busybox:1", ""))
		f.Within(10*time.Second, "the host that has it runs it", func() bool { return f.Hosts[1].RunsDigest(ours) })
		tags.SetAway(false)
		f.Within(10*time.Minute, "all run it", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.RunsDigest(ours) })
		})
	})
}

// Two doors write at once, and each knows another image: all hosts agree in the end, also after a restart.
func TestTwoDoorsResolveAtOnce(t *testing.T) {
	agenttest.WithTags(t, 4, func(t *testing.T, f *agenttest.Fleet, _ *runtimetest.Tags) {
		for i, at := range []int{0, 3} {
			f.Hosts[at].Fake.SetPresent("busybox:1", runtimetest.Digest("busybox:1", []string{"a", "b"}[i]))
		}
		f.Net.Partition([]string{"host-01", "host-02"}, []string{"host-03", "host-04"})
		put(f.Hosts[0], agenttest.WebOf("busybox:1", ""))
		put(f.Hosts[3], agenttest.WebOf("busybox:1", ""))
		f.Net.Heal()
		agreed := func() bool {
			digest := f.Hosts[0].Loop.Tags.Digests.Get(agenttest.Web).Latest("busybox:1")
			return digest != "" && f.Everywhere(func(h *agenttest.FleetHost) bool {
				return h.Loop.Tags.Digests.Get(agenttest.Web).Latest("busybox:1") == digest
			})
		}
		f.Within(5*time.Minute, "all have the same", agreed)
		digest := f.Hosts[0].Loop.Tags.Digests.Get(agenttest.Web).Latest("busybox:1")
		f.Hosts[1].Kill()
		f.Hosts[1].Boot()
		if e := f.Hosts[1].EventsOf("ImagesResolved"); len(e) > 0 {
			t.Errorf("a restart is no news: %q", e)
		}
		put(f.Hosts[2], agenttest.Restarted("busybox:1", "1"))
		f.AllRun(digest)
	})
}

// The door that was to ask dies: another one does.
func TestADoorDiesBeforeItAsks(t *testing.T) {
	agenttest.WithTags(t, 4, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		f.Hosts[0].Fake.SetHang("resolve busybox", true)
		put(f.Hosts[0], agenttest.WebOf(agenttest.Latest, ""))
		f.Within(time.Second, "the others have it", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				_, ok := h.Loop.Cache.Get(objects.ResourceDaemonSets, "default", "web")
				return ok
			})
		})
		f.Hosts[0].Kill()
		f.Within(time.Minute, "another door has asked", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return h.Loop.Tags.Digests.Get(agenttest.Web).Latest(agenttest.Latest) != ""
			})
		})
		f.AllRun(runtimetest.Digest(agenttest.Latest, ""))
		t.Logf("asked %d times", tags.Asked(agenttest.Latest))
	})
}

// What a host wrote that was deleted since is signed anew, so that hosts that join later know it too.
func TestImagesOutliveTheirWriter(t *testing.T) {
	agenttest.WithTags(t, 3, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		put(f.Hosts[1], agenttest.WebOf(agenttest.Latest, ""))
		first := runtimetest.Digest(agenttest.Latest, "")
		f.AllRun(first)
		f.Hosts[1].Kill()
		f.Within(time.Minute, "it is missed", func() bool { return f.Hosts[0].NodeReady("host-02") != corev1.ConditionTrue })
		if err := f.Hosts[0].Delete(nodes.Resource, "", "host-02"); err != nil {
			t.Fatal(err)
		}
		f.Within(10*time.Minute, "another host has signed it", func() bool {
			o, _ := f.Hosts[2].Loop.Store.Get(objects.ImagesKey(agenttest.Web))
			return o.Origin != "host-02" && f.Hosts[2].Loop.Tags.Digests.Get(agenttest.Web).Latest(agenttest.Latest) == first
		})
		tags.Move(agenttest.Latest, "2")
		late := f.Prepare("host-04", true)
		late.Fake.UseTags(tags)
		f.Hosts = append(f.Hosts, late)
		late.Boot()
		f.AllRun(first)
	})
}

// What was stored of a DaemonSet that was deleted does not count for the next one of the name, and goes.
func TestImagesOfADeletedDaemonSet(t *testing.T) {
	agenttest.WithTags(t, 2, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		put(f.Hosts[0], agenttest.WebOf(agenttest.Latest, ""))
		f.AllRun(runtimetest.Digest(agenttest.Latest, ""))
		if e := f.Hosts[0].EventsOf("ImagesResolved"); !slices.Equal(e, []string{agenttest.Latest + " is " + runtimetest.Digest(agenttest.Latest, "")}) {
			t.Errorf("the registry's answer is told as %q", e)
		}
		if err := f.Hosts[1].Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		f.Within(time.Minute, "it is gone", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return len(h.Running()) == 0 }) })
		second := tags.Move(agenttest.Latest, "2")
		put(f.Hosts[0], agenttest.WebOf(agenttest.Latest, ""))
		f.AllRun(second)
		if err := f.Hosts[1].Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		f.Within(conflicts.PruneAfter+time.Minute, "nothing is left of its images", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				_, ok := h.Loop.Store.Get(objects.ImagesKey(agenttest.Web))
				return !ok
			})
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
	file, err := manifest.Decode("test.yaml", []byte(strings.Split(agenttest.WebOf("", text), "      hostNetwork")[0]))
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

// An early release has stored no digests. No container restarts, and the tag means what the hosts run.
func TestRevisionStoredWithoutDigests(t *testing.T) {
	agenttest.WithTags(t, 2, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		one := f.Hosts[0]
		running := start(f, agenttest.Latest)
		containers := f.ContainerIDs()
		tags.Move(agenttest.Latest, "2")

		f.Must(one.Do(func() error {
			one.Loop.Tags.WriteImages(agenttest.Web, 1, objects.Images{}, "tester")
			return nil
		}))
		one.After(time.Second)
		for _, h := range f.Hosts {
			h.Becomes(fleetlevel.Known)
		}

		f.Within(time.Minute, "the digest is stored", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return h.Loop.Tags.Digests.Get(agenttest.Web).Latest(agenttest.Latest) == running
			})
		})
		if one.After(time.Minute); !slices.Equal(f.ContainerIDs(), containers) {
			t.Errorf("the containers %q were replaced by %q", containers, f.ContainerIDs())
		}
	})
}
