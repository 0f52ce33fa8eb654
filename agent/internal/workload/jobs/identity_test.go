package jobs_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
)

// The Job that wins does not inherit the result of the other one.
func TestConcurrentJobsOfOneName(t *testing.T) {
	agenttest.WithJobs(t, 2, 0, func(t *testing.T, f *agenttest.JobFleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		splitFirstHost(f.Fleet)
		one.Apply(agenttest.TaskOf("", "", ""))
		f.ExitTask(one, 0)
		two.Apply(agenttest.TaskOf("", "parallelism: 2, suspend: true", ""))
		two.Apply(agenttest.TaskOf("a: b", "parallelism: 2, suspend: true", "")) // so that it wins
		f.Net.Heal()
		f.Within(5*time.Minute, "the hosts agree", f.SameStores)
		f.ExpectJob(time.Minute, "Suspended/JobSuspended: Waiting Waiting")
		two.Apply(agenttest.TaskOf("a: b", "parallelism: 2, suspend: false", ""))
		f.ExitTask(one, 0)
		f.ExitTask(two, 0)
		f.ExpectJob(time.Second, "Complete/CompletionsReached: Succeeded Succeeded")
		f.ExpectStarts("2 1")
	})
}

// A Job that has lost against a concurrent creation returns if a door edits it before it learns that.
func TestDisplacedJobDoesNotRunAgain(t *testing.T) {
	agenttest.WithJobs(t, 1, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		door.Apply(agenttest.TaskOf("", "", ""))
		f.ExitTask(door, 0)
		f.AwaitTask(f.Hosts[1])
		first, _ := door.Loop.Store.Get("Job/default/task")
		uid := string(door.TaskJob().UID)
		for i, body := range []string{strings.ReplaceAll(string(first.Body), uid, "0"+uid[:len(uid)-1]), string(first.Body)} {
			version := cluster.Version{Generation: uint64(i + 2), Hash: first.Version.Hash}
			f.Must(door.Do(func() error {
				return door.Loop.Commit([]cluster.Write{{Key: first.Key, Body: []byte(body), Version: &version}})
			}))
			door.After(10 * time.Second)
		}
		f.ExpectJob(time.Minute, "Failed/NoHosts: Missed Missed")
		f.ExpectStarts("2 1")
	})
}

func TestPodOfAVanishedJob(t *testing.T) {
	for _, again := range []bool{false, true} {
		agenttest.WithJobs(t, 1, 0, func(t *testing.T, f *agenttest.JobFleet) {
			h := f.Hosts[0]
			h.Apply(agenttest.TaskOf("", "", ""))
			f.ExitTask(h, 0)
			h.After(time.Minute)
			h.Kill()
			agenttest.MustSucceed(t, os.Remove(filepath.Join(h.Dir, "state.db")))
			h.Boot()
			if !again {
				f.Within(3*time.Minute, "the pod is removed", func() bool { return len(h.Pods()) == 0 })
				return
			}
			f.Within(time.Minute, "the host is ready", f.AllReady)
			h.Apply(agenttest.TaskOf("", "", ""))
			f.ExitTask(h, 0)
			f.ExpectJob(time.Second, "Complete/CompletionsReached: Succeeded")
			f.ExpectStarts("2")
		})
	}
}

func TestJobWaitsForThePodOfItsPredecessor(t *testing.T) {
	agenttest.WithJobs(t, 1, 0, func(t *testing.T, f *agenttest.JobFleet) {
		h := f.Hosts[0]
		h.Apply(agenttest.TaskOf("", "", ""))
		f.AwaitTask(h)
		h.Fake.SetDeaf(h.Task().ID)
		agenttest.MustSucceed(t, h.Delete(objects.ResourceJobs, "default", agenttest.TaskName))
		h.Apply(agenttest.TaskOf("", "", ""))
		h.After(20 * time.Second)
		f.ExpectStarts("1")
		if host := h.TaskReport().Hosts[0]; host.Reason != "OldPod" {
			t.Errorf("the host is reported as %+v", host)
		}
		h.After(20 * time.Second)
		f.ExitTask(h, 0)
		f.ExpectJob(time.Second, "Complete/CompletionsReached: Succeeded")
	})
}
