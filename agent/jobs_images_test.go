package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/runtime/runtimetest"
)

// withJobTags runs two doors and a plain host that pull from one registry.
func withJobTags(t *testing.T, test func(t *testing.T, f *jobFleet, registry *runtimetest.Tags)) {
	t.Helper()
	withJobs(t, 2, 1, func(t *testing.T, f *jobFleet) {
		registry := &runtimetest.Tags{}
		for _, h := range f.hosts {
			h.fake.UseTags(registry)
		}
		test(t, f, registry)
	})
}

// finishWith expects that the hosts run the Job with an image, one after another.
func (f *jobFleet) finishWith(digest string, hosts ...*fleetHost) {
	f.t.Helper()
	for _, h := range hosts {
		if f.awaitTask(h); !h.runsDigest(digest) {
			f.t.Fatalf("%s runs %s, want %s", h.cfg.Node.Name, h.task().ImageRef, digest)
		}
		f.exitTask(h, 0)
	}
}

func TestAJobRunsOneImageOfATag(t *testing.T) {
	for _, ref := range []string{latest, "busybox:1"} {
		withJobTags(t, func(t *testing.T, f *jobFleet, registry *runtimetest.Tags) {
			f.hosts[2].fake.SetPresent(ref, runtimetest.Digest(ref, "of last year"))
			f.hosts[1].apply(strings.Replace(taskOf("", "", ""), "busybox", `"`+ref+`"`, 1))
			f.awaitTask(f.hosts[0])
			registry.Move(ref, "2")
			f.hosts[1].kill()
			f.hosts[1].boot()
			f.finishWith(runtimetest.Digest(ref, ""), f.hosts...)
			if n := registry.Asked(ref); n != 1 {
				t.Errorf("the registry was asked %d times", n)
			}
		})
	}
}

func TestARecreatedJobLooksUpItsTagAgain(t *testing.T) {
	withJobTags(t, func(_ *testing.T, f *jobFleet, registry *runtimetest.Tags) {
		registry.SetSlow(25 * time.Second) // longer than a pod may fail to start
		for _, version := range []string{"1", "2"} {
			digest := registry.Move("busybox", version)
			f.hosts[0].apply(taskOf("", "", ""))
			f.awaitTask(f.hosts[0])
			registry.Move("busybox", "during the lookup of the second door")
			f.hosts[0].after(time.Minute)
			f.finishWith(digest, f.hosts...)
			f.expectJob(time.Second, threeSucceeded)
			f.deleteTask()
		}
		f.within(time.Minute, "the digests are deleted", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				_, ok := h.loop.Store.Get(objects.ImagesKey(objects.EntryName("default", taskName)))
				return !ok
			})
		})
	})
}

func TestAJobWithoutItsRegistry(t *testing.T) {
	withJobTags(t, func(t *testing.T, f *jobFleet, registry *runtimetest.Tags) {
		local := runtimetest.Digest("busybox", "local")
		f.hosts[0].fake.SetPresent("busybox", local)
		registry.SetAway(true)
		f.hosts[1].apply(taskOf("", "", ""))
		f.awaitTask(f.hosts[0])
		if events := f.hosts[1].eventsOf("ImagesNotResolved"); len(events) != 1 {
			t.Errorf("events: %v", events)
		}
		registry.SetAway(false)
		f.hosts[0].after(time.Minute)
		f.finishWith(local, f.hosts...) // the image that the first host has tried
	})
}

func TestAJobRetriesARefusedLookup(t *testing.T) {
	withJobTags(t, func(_ *testing.T, f *jobFleet, registry *runtimetest.Tags) {
		registry.SetRefusal(401, 0)
		f.hosts[0].apply(taskOf("", "suspend: true", ""))
		f.hosts[0].after(time.Minute)
		registry.SetRefusal(0, 0)
		f.hosts[0].after(2 * time.Minute)
		registry.Move("busybox", "2")
		f.hosts[0].apply(taskOf("", "", ""))
		f.finishWith(runtimetest.Digest("busybox", ""), f.hosts...)
	})
}
