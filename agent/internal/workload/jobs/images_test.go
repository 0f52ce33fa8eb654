package jobs_test

import (
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/runtime/runtimetest"
)

// withJobTags runs two doors and a plain host that pull from one registry.
func withJobTags(t *testing.T, test func(t *testing.T, f *agenttest.JobFleet, registry *runtimetest.Tags)) {
	t.Helper()
	agenttest.WithJobs(t, 2, 1, func(t *testing.T, f *agenttest.JobFleet) {
		registry := &runtimetest.Tags{}
		for _, h := range f.Hosts {
			h.Fake.UseTags(registry)
		}
		test(t, f, registry)
	})
}

// finishWith expects that the hosts run the Job with an image, one after another.
func finishWith(f *agenttest.JobFleet, digest string, hosts ...*agenttest.FleetHost) {
	f.T.Helper()
	for _, h := range hosts {
		if f.AwaitTask(h); !h.RunsDigest(digest) {
			f.T.Fatalf("%s runs %s, want %s", h.Config.Node.Name, h.Task().ImageRef, digest)
		}
		f.ExitTask(h, 0)
	}
}

func TestAJobRunsOneImageOfATag(t *testing.T) {
	for _, ref := range []string{agenttest.Latest, "busybox:1"} {
		withJobTags(t, func(t *testing.T, f *agenttest.JobFleet, registry *runtimetest.Tags) {
			f.Hosts[2].Fake.SetPresent(ref, runtimetest.Digest(ref, "of last year"))
			f.Hosts[1].Apply(strings.Replace(agenttest.TaskOf("", "", ""), "busybox", `"`+ref+`"`, 1))
			f.AwaitTask(f.Hosts[0])
			registry.Move(ref, "2")
			f.Hosts[1].Kill()
			f.Hosts[1].Boot()
			finishWith(f, runtimetest.Digest(ref, ""), f.Hosts...)
			if n := registry.Asked(ref); n != 1 {
				t.Errorf("the registry was asked %d times", n)
			}
		})
	}
}

func TestARecreatedJobLooksUpItsTagAgain(t *testing.T) {
	withJobTags(t, func(_ *testing.T, f *agenttest.JobFleet, registry *runtimetest.Tags) {
		registry.SetSlow(25 * time.Second) // longer than a pod may fail to start
		for _, version := range []string{"1", "2"} {
			digest := registry.Move("busybox", version)
			f.Hosts[0].Apply(agenttest.TaskOf("", "", ""))
			f.AwaitTask(f.Hosts[0])
			registry.Move("busybox", "during the lookup of the second door")
			f.Hosts[0].After(time.Minute)
			finishWith(f, digest, f.Hosts...)
			f.ExpectJob(time.Second, threeSucceeded)
			f.DeleteTask()
		}
		f.Within(time.Minute, "the digests are deleted", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				_, ok := h.Loop.Store.Get(objects.ImagesKey(objects.EntryName("default", agenttest.TaskName)))
				return !ok
			})
		})
	})
}

func TestAJobWithoutItsRegistry(t *testing.T) {
	withJobTags(t, func(t *testing.T, f *agenttest.JobFleet, registry *runtimetest.Tags) {
		local := runtimetest.Digest("busybox", "local")
		f.Hosts[0].Fake.SetPresent("busybox", local)
		registry.SetAway(true)
		f.Hosts[1].Apply(agenttest.TaskOf("", "", ""))
		f.AwaitTask(f.Hosts[0])
		if events := f.Hosts[1].EventsOf("ImagesNotResolved"); len(events) != 1 {
			t.Errorf("events: %v", events)
		}
		registry.SetAway(false)
		f.Hosts[0].After(time.Minute)
		finishWith(f, local, f.Hosts...) // the image that the first host has tried
	})
}

func TestAJobRetriesARefusedLookup(t *testing.T) {
	withJobTags(t, func(_ *testing.T, f *agenttest.JobFleet, registry *runtimetest.Tags) {
		registry.SetRefusal(401, 0)
		f.Hosts[0].Apply(agenttest.TaskOf("", "suspend: true", ""))
		f.Hosts[0].After(time.Minute)
		registry.SetRefusal(0, 0)
		f.Hosts[0].After(2 * time.Minute)
		registry.Move("busybox", "2")
		f.Hosts[0].Apply(agenttest.TaskOf("", "", ""))
		finishWith(f, runtimetest.Digest("busybox", ""), f.Hosts...)
	})
}
