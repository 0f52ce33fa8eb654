package agent

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/manifest"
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
			withJobs(t, 1, 1, func(t *testing.T, f *jobFleet) {
				f.runLikeEach("first")
				before := f.footprint(0)
				for i := range runs {
					f.runLikeEach(fmt.Sprint("each-", i%distinct))
				}
				t.Logf("the heap after a minute: %+d", f.footprint(0)["the heap"]-before["the heap"]) // with the history for watches
				for what, size := range f.footprint(15 * time.Minute) {
					if t.Logf("%s: %d bytes, and %+d after %d runs", what, before[what], size-before[what], runs); size-before[what] > limit {
						t.Errorf("%s has grown by more than %d bytes", what, limit)
					}
				}
			})
		})
	}
}

func (f *jobFleet) runLikeEach(name string) {
	door := f.hosts[0]
	door.apply(strings.Replace(taskOf("", "parallelism: 2, ttlSecondsAfterFinished: 600", ""), "{name: task,", "{name: "+name+",", 1))
	for _, h := range f.hosts {
		f.exitTask(h, 0)
	}
	f.within(time.Minute, "the Job has finished", func() bool {
		j, _ := door.loop.Cache.Get(objects.ResourceJobs, "default", name)
		return manifest.IsJobFinished(j.(*batchv1.Job)) && len(door.pods()) >= len(f.hosts)
	})
	mustSucceed(f.t, door.delete(objects.ResourceJobs, "default", name))
	door.after(100 * time.Millisecond)
	f.starts() // drops the log of the fake runtime
}

// footprint returns the live heap per host and the size of each host's files, after a pause and the agents' periodic cleanup.
func (f *jobFleet) footprint(pause time.Duration) map[string]int64 {
	f.hosts[0].after(pause)
	sizes := map[string]int64{}
	for _, h := range f.hosts {
		h.fake.ForgetAsked()
		h.loop.localPods.Pods.Config.ExpiringLogs.Expire(time.Now())
		mustSucceed(f.t, filepath.WalkDir(h.dir, func(_ string, d fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			info, err := d.Info()
			if err == nil {
				sizes["the state of "+h.cfg.Node.Name] += info.Size()
			}
			return err
		}))
	}
	sizes["the heap"] = settledHeap(f.testFleet) / int64(len(f.hosts))
	return sizes
}
