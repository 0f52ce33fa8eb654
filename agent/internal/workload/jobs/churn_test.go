package jobs_test

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// Jobs that are created, read and deleted as by picket each leave almost nothing on the disk or in the heap of a door and a plain host. Each
// case runs in its own process, because tests share the heap. So do the two hosts, which keep the same tombstones and statuses.
func TestRunsOfJobsLeaveNothing(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	runs, limit := 40, int64(384<<10)
	if os.Getenv("PICKET_SOAK") != "" {
		runs, limit = 1000, 1e6
	}
	for kind, distinct := range map[string]int{"one_name": 1, "distinct_names": runs} {
		t.Run(kind, func(t *testing.T) {
			if !simtest.InOwnProcess(t) {
				return
			}
			agenttest.WithJobs(t, 1, 1, func(t *testing.T, f *agenttest.JobFleet) {
				runLikeEach(f, "first")
				before := footprint(f, 0)
				for i := range runs {
					runLikeEach(f, fmt.Sprint("each-", i%distinct))
				}
				t.Logf("the heap after a minute: %+d", footprint(f, 0)["the heap"]-before["the heap"]) // with the history for watches
				for what, size := range footprint(f, 15*time.Minute) {
					if t.Logf("%s: %d bytes, and %+d after %d runs", what, before[what], size-before[what], runs); size-before[what] > limit {
						t.Errorf("%s has grown by more than %d bytes", what, limit)
					}
				}
			})
		})
	}
}

func runLikeEach(f *agenttest.JobFleet, name string) {
	door := f.Hosts[0]
	door.Apply(strings.Replace(agenttest.TaskOf("", "parallelism: 2, ttlSecondsAfterFinished: 600", ""), "{name: task,", "{name: "+name+",", 1))
	for _, h := range f.Hosts {
		f.ExitTask(h, 0)
	}
	f.Within(time.Minute, "the Job has finished", func() bool {
		j, _ := door.Loop.Cache.Get(objects.ResourceJobs, "default", name)
		return manifest.IsJobFinished(j.(*batchv1.Job)) && len(door.Pods()) >= len(f.Hosts)
	})
	agenttest.MustSucceed(f.T, door.Delete(objects.ResourceJobs, "default", name))
	door.After(100 * time.Millisecond)
	f.Starts() // drops the log of the fake runtime
}

// footprint returns the live heap per host and the size of each host's files, after a pause and the agents' periodic cleanup.
func footprint(f *agenttest.JobFleet, pause time.Duration) map[string]int64 {
	f.Hosts[0].After(pause)
	sizes := map[string]int64{}
	for _, h := range f.Hosts {
		h.Fake.ForgetAsked()
		h.Loop.LocalPods.Pods.Config.ExpiringLogs.Expire(time.Now())
		agenttest.MustSucceed(f.T, filepath.WalkDir(h.Dir, func(_ string, d fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			info, err := d.Info()
			if err == nil {
				sizes["the state of "+h.Config.Node.Name] += info.Size()
			}
			return err
		}))
	}
	sizes["the heap"] = agenttest.SettledHeap(f.Fleet) / int64(len(f.Hosts))
	return sizes
}
