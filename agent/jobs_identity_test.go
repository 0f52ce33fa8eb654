package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/runtime/runtimetest"
)

// The Job that wins does not inherit the result of the other one.
func TestConcurrentJobsOfOneName(t *testing.T) {
	withJobs(t, 2, 0, func(t *testing.T, f *jobFleet) {
		one, two := f.hosts[0], f.hosts[1]
		splitFirstHost(f.testFleet)
		one.apply(taskOf("", "", ""))
		f.exitTask(one, 0)
		two.apply(taskOf("", "parallelism: 2, suspend: true", ""))
		two.apply(taskOf("a: b", "parallelism: 2, suspend: true", "")) // so that it wins
		f.net.Heal()
		f.within(5*time.Minute, "the hosts agree", f.sameStores)
		f.expectJob(time.Minute, "Suspended/JobSuspended: Waiting Waiting")
		two.apply(taskOf("a: b", "parallelism: 2, suspend: false", ""))
		f.exitTask(one, 0)
		f.exitTask(two, 0)
		f.expectJob(time.Second, "Complete/CompletionsReached: Succeeded Succeeded")
		f.expectStarts("2 1")
	})
}

// A Job that has lost against a concurrent creation returns if a door edits it before it learns that.
func TestDisplacedJobDoesNotRunAgain(t *testing.T) {
	withJobs(t, 1, 1, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		door.apply(taskOf("", "", ""))
		f.exitTask(door, 0)
		f.awaitTask(f.hosts[1])
		first, _ := door.loop.Store.Get("Job/default/task")
		uid := string(door.taskJob().UID)
		for i, body := range []string{strings.ReplaceAll(string(first.Body), uid, "0"+uid[:len(uid)-1]), string(first.Body)} {
			version := cluster.Version{Generation: uint64(i + 2), Hash: first.Version.Hash}
			f.must(door.do(func() error {
				return door.loop.Commit([]cluster.Write{{Key: first.Key, Body: []byte(body), Version: &version}})
			}))
			door.after(10 * time.Second)
		}
		f.expectJob(time.Minute, "Failed/NoHosts: Missed Missed")
		f.expectStarts("2 1")
	})
}

func TestPodOfAVanishedJob(t *testing.T) {
	for _, again := range []bool{false, true} {
		withJobs(t, 1, 0, func(t *testing.T, f *jobFleet) {
			h := f.hosts[0]
			h.apply(taskOf("", "", ""))
			f.exitTask(h, 0)
			h.after(time.Minute)
			h.kill()
			mustSucceed(t, os.Remove(filepath.Join(h.dir, "state.db")))
			h.boot()
			if !again {
				f.within(3*time.Minute, "the pod is removed", func() bool { return len(h.pods()) == 0 })
				return
			}
			f.within(time.Minute, "the host is ready", f.allReady)
			f.raise()
			h.apply(taskOf("", "", ""))
			f.exitTask(h, 0)
			f.expectJob(time.Second, "Complete/CompletionsReached: Succeeded")
			f.expectStarts("2")
		})
	}
}

func TestJobWaitsForThePodOfItsPredecessor(t *testing.T) {
	withJobs(t, 1, 0, func(t *testing.T, f *jobFleet) {
		h := f.hosts[0]
		h.apply(taskOf("", "", ""))
		f.awaitTask(h)
		h.fake.SetDeaf(runtimetest.ShortID(h.task().ID))
		mustSucceed(t, h.delete(objects.ResourceJobs, "default", taskName))
		h.apply(taskOf("", "", ""))
		h.after(20 * time.Second)
		f.expectStarts("1")
		if host := h.taskReport().Hosts[0]; host.Reason != "OldPod" {
			t.Errorf("the host is reported as %+v", host)
		}
		h.after(20 * time.Second)
		f.exitTask(h, 0)
		f.expectJob(time.Second, "Complete/CompletionsReached: Succeeded")
	})
}
