package agent

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime/runtimetest"
)

// imports brings an archive to a host as `picket image import` does, and returns the answer.
func (h *fleetHost) imports(ref, version string) string {
	h.t.Helper()
	done, err := (&backend{loop: h.loop, runtime: h.fake}).ImportImages(h.t.Context(), strings.NewReader(ref+" "+version), 0, "ana")
	if err != nil || len(done) != 1 {
		h.t.Fatal(done, err)
	}
	return done[0]
}

// Without a registry, one host gets the images from an archive: pods that wait for one start everywhere, and so do those of later DaemonSets.
// What runs already is kept until a restart.
func TestImportForTheFleet(t *testing.T) {
	longtest.SkipIfShort(t)
	withTags(t, 3, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		tags.SetAway(true)
		f.hosts[0].put(webOf("busybox:1", ""))
		time.Sleep(3 * time.Minute) // all have tried several times
		first := runtimetest.Digest("busybox:1", "a")
		said := f.hosts[2].imports("busybox:1", "a")
		if !strings.HasSuffix(said, "; it is used by default/web") {
			t.Error(said)
		}
		tags.SetAway(false) // stands for the other hosts, which have it by its digest
		if took := f.allRun(first); took > time.Second {
			t.Errorf("they wait %s", took)
		}
		said = f.hosts[1].imports("busybox:1", "b")
		if !strings.HasSuffix(said, "; to roll it out, run: picket rollout restart -n default ds/web") {
			t.Error(said)
		}
		time.Sleep(time.Second) // somebody reads that
		f.hosts[2].put(restarted("busybox:1", "1"))
		f.allRun(runtimetest.Digest("busybox:1", "b"))

		// With policy Always, the next revision runs the import, too; the one after that asks the registry.
		f.hosts[0].put(webOf(latest, ""))
		f.allRun(runtimetest.Digest(latest, ""))
		f.hosts[1].imports(latest, "hotfix")
		time.Sleep(time.Second)
		f.hosts[2].put(restarted(latest, "2"))
		f.allRun(runtimetest.Digest(latest, "hotfix"))
		f.hosts[2].put(restarted(latest, "3"))
		f.allRun(runtimetest.Digest(latest, ""))

		f.hosts[2].imports("busybox:3", "c")
		for i, want := range []bool{false, false, true} {
			var pinned []string
			err := f.hosts[i].do(func() (err error) { pinned, err = f.hosts[i].loop.tags.PinnedImages(); return err })
			if err != nil || slices.Contains(pinned, "docker.io/library/busybox:3@"+runtimetest.Digest("busybox:3", "c")) != want {
				t.Errorf("host %d keeps %v, %v", i, pinned, err)
			}
		}
		f.within(time.Second, "all hear of it", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				return h.loop.tags.Digests.Get(objects.Imports).Latest("docker.io/library/busybox:3") != ""
			})
		})
		f.hosts[0].put(webOf("busybox:3", ""))
		f.allRun(runtimetest.Digest("busybox:3", "c"))
		if n := tags.Asked("busybox:3"); n != 0 {
			t.Errorf("the registry was asked %d times", n)
		}
		list, err := (&backend{loop: f.hosts[1].loop}).Images(t.Context())
		if err != nil || len(list) != 1 || list[0].Digest != runtimetest.Digest("busybox:3", "c") || len(list[0].Running) != 3 || len(list[0].Lacking) > 0 {
			t.Errorf("%+v, %v", list, err)
		}
	})
}

// An image that one host has, of several that need it, is at risk while no registry delivers it.
func TestImagesAtRisk(t *testing.T) {
	withTags(t, 3, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		b := &backend{loop: f.hosts[2].loop, runtime: f.hosts[2].fake}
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
			return strings.Replace(webOf(image, ""), "spec:\n", "spec:\n  updateStrategy: {type: OnDelete}\n", 1)
		}
		f.hosts[0].put(onDelete("busybox:1"))
		f.allRun(runtimetest.Digest("busybox:1", ""))
		f.hosts[0].put(strings.Replace(webOf("busybox:3", "nodeSelector: {kubernetes.io/hostname: host-02}"), "web", "single", -1))
		f.hosts[0].put(onDelete("busybox:2"))
		next := runtimetest.Digest("busybox:2", "")
		if err := f.hosts[0].delete(pods.Resource, "default", f.hosts[0].ownPod().Name); err != nil {
			t.Fatal(err)
		}
		f.within(time.Minute, "the first host runs the next image", func() bool { return f.hosts[0].runsDigest(next) })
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
		f.hosts[1].fake.SetPresent(ref, next)
		f.hosts[0].put(strings.ReplaceAll(webOf(ref, "nodeSelector: {kubernetes.io/hostname: host-02}"), "web", "other"))
		f.within(time.Minute, "another DaemonSet runs it on a second host", func() bool { return atRisk() == "" })
	})
}
