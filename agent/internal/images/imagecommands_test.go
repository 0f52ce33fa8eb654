package images

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime/runtimetest"
)

// Without a registry, one host gets the images from an archive: pods that wait for one start everywhere, and so do those of later DaemonSets.
// What runs already is kept until a restart.
func TestImportForTheFleet(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithTags(t, 3, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		tags.SetAway(true)
		put(f.Hosts[0], agenttest.WebOf("busybox:1", ""))
		time.Sleep(3 * time.Minute) // all have tried several times
		first := runtimetest.Digest("busybox:1", "a")
		said := f.Hosts[2].Imports("busybox:1", "a")
		if !strings.HasSuffix(said, "; it is used by default/web") {
			t.Error(said)
		}
		tags.SetAway(false) // stands for the other hosts, which have it by its digest
		if took := f.AllRun(first); took > time.Second {
			t.Errorf("they wait %s", took)
		}
		said = f.Hosts[1].Imports("busybox:1", "b")
		if !strings.HasSuffix(said, "; to roll it out, run: picket rollout restart -n default ds/web") {
			t.Error(said)
		}
		time.Sleep(time.Second) // somebody reads that
		put(f.Hosts[2], agenttest.Restarted("busybox:1", "1"))
		f.AllRun(runtimetest.Digest("busybox:1", "b"))

		// With policy Always, the next revision runs the import, too; the one after that asks the registry.
		put(f.Hosts[0], agenttest.WebOf(agenttest.Latest, ""))
		f.AllRun(runtimetest.Digest(agenttest.Latest, ""))
		f.Hosts[1].Imports(agenttest.Latest, "hotfix")
		time.Sleep(time.Second)
		put(f.Hosts[2], agenttest.Restarted(agenttest.Latest, "2"))
		f.AllRun(runtimetest.Digest(agenttest.Latest, "hotfix"))
		put(f.Hosts[2], agenttest.Restarted(agenttest.Latest, "3"))
		f.AllRun(runtimetest.Digest(agenttest.Latest, ""))

		f.Hosts[2].Imports("busybox:3", "c")
		for i, want := range []bool{false, false, true} {
			var pinned []string
			err := f.Hosts[i].Do(func() (err error) { pinned, err = f.Hosts[i].Loop.Tags.PinnedImages(); return err })
			if err != nil || slices.Contains(pinned, "docker.io/library/busybox:3@"+runtimetest.Digest("busybox:3", "c")) != want {
				t.Errorf("host %d keeps %v, %v", i, pinned, err)
			}
		}
		f.Within(time.Second, "all hear of it", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return h.Loop.Tags.Digests.Get(objects.Imports).Latest("docker.io/library/busybox:3") != ""
			})
		})
		put(f.Hosts[0], agenttest.WebOf("busybox:3", ""))
		f.AllRun(runtimetest.Digest("busybox:3", "c"))
		if n := tags.Asked("busybox:3"); n != 0 {
			t.Errorf("the registry was asked %d times", n)
		}
		list, err := (&agent.Backend{Loop: f.Hosts[1].Loop}).Images(t.Context())
		if err != nil || len(list) != 1 || list[0].Digest != runtimetest.Digest("busybox:3", "c") || len(list[0].Running) != 3 || len(list[0].Lacking) > 0 {
			t.Errorf("%+v, %v", list, err)
		}
	})
}

// An image that one host has, of several that need it, is at risk while no registry delivers it.
func TestImagesAtRisk(t *testing.T) {
	agenttest.WithTags(t, 3, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		b := &agent.Backend{Loop: f.Hosts[2].Loop, Runtime: f.Hosts[2].Fake}
		atRisk := func() string {
			t.Helper()
			list, err := b.ImagesAtRisk(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			var text []string
			for _, i := range list {
				text = append(text, i.Pinned()+" on "+strings.Join(i.Running, " ")+": "+i.Registry)
			}
			return strings.Join(text, "; ")
		}
		onDelete := func(image string) string {
			return strings.Replace(agenttest.WebOf(image, ""), "spec:\n", "spec:\n  updateStrategy: {type: OnDelete}\n", 1)
		}
		put(f.Hosts[0], onDelete("busybox:1"))
		f.AllRun(runtimetest.Digest("busybox:1", ""))
		put(f.Hosts[0], strings.Replace(agenttest.WebOf("busybox:3", "nodeSelector: {kubernetes.io/hostname: host-02}"), "web", "single", -1))
		put(f.Hosts[0], onDelete("busybox:2"))
		next := runtimetest.Digest("busybox:2", "")
		if err := f.Hosts[0].Delete(pods.Resource, "default", f.Hosts[0].OwnPod().Name); err != nil {
			t.Fatal(err)
		}
		f.Within(time.Minute, "the first host runs the next image", func() bool { return f.Hosts[0].RunsDigest(next) })
		time.Sleep(time.Second) // the others hear of it
		if got := atRisk(); got != "" {
			t.Errorf("the registry has it: %s", got)
		}
		tags.SetAway(true)
		if got := atRisk(); !strings.HasPrefix(got, "busybox:2@"+next+" on host-01: ") || !strings.HasSuffix(got, "connection refused") || strings.Contains(got, ";") {
			t.Errorf("the registry is away: %q", got)
		}
		tags.SetAway(false)
		tags.Remove(next)
		if got := atRisk(); !strings.HasSuffix(got, "not found") {
			t.Errorf("the registry has lost it: %q", got)
		}
		ref := "busybox@" + next
		f.Hosts[1].Fake.SetPresent(ref, next)
		put(f.Hosts[0], strings.ReplaceAll(agenttest.WebOf(ref, "nodeSelector: {kubernetes.io/hostname: host-02}"), "web", "other"))
		f.Within(time.Minute, "another DaemonSet runs it on a second host", func() bool { return atRisk() == "" })
	})
}
