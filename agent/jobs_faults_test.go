package agent

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// Whatever a host loses while it runs the Job, it starts no container twice.
func TestJobSurvivesCrashes(t *testing.T) {
	const succeeded, interrupted = "Complete/CompletionsReached: Succeeded", "Failed/BackoffLimitExceeded: Interrupted"
	remove := func(pattern string) func(*fleetHost) {
		return func(h *fleetHost) {
			paths, _ := filepath.Glob(filepath.Join(h.cfg.data().podsDir(), pattern))
			if len(paths) == 0 {
				h.t.Fatalf("no file matches %s", pattern)
			}
			mustSucceed(h.t, os.RemoveAll(paths[0]))
		}
	}
	reboot := func(h *fleetHost) { h.fake.Reboot() }
	loseContainers := func(h *fleetHost) { h.fake.Forget(h.fake.List()[0].ID) }
	for _, c := range []struct {
		name, hang string // hang is the call of containerd during which the agent stops
		damage     []func(*fleetHost)
		want       string
		starts     string
	}{
		{"agent, before the pull", "image", nil, succeeded, "1"},
		{"agent, before the creation", "create", nil, succeeded, "1"},
		{"host, before the creation", "create", []func(*fleetHost){reboot}, succeeded, "1"},
		{"agent, during the start", "start", nil, interrupted, "1"},
		{"agent, during the run", "", nil, succeeded, "1"},
		{"agent, with an exit meanwhile", "", []func(*fleetHost){func(h *fleetHost) { h.fake.QuietExit(h.task().ID, 0) }}, succeeded, "1"},
		{"host", "", []func(*fleetHost){reboot}, interrupted, "1"},
		{"containerd", "", []func(*fleetHost){loseContainers}, interrupted, "1"},
		{"containerd and status.json", "", []func(*fleetHost){loseContainers, remove("*/status.json")}, interrupted, "1"},
		{"containerd and the pod's directory", "", []func(*fleetHost){loseContainers, remove("*-????????????")}, interrupted, "1"},
		{"the pod's record", "", []func(*fleetHost){remove("*.job")}, interrupted, "1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			withJobs(t, 1, 0, func(t *testing.T, f *jobFleet) {
				h := f.hosts[0]
				h.fake.SetHang(c.hang, c.hang != "")
				h.apply(taskOf("", "", ""))
				if h.after(time.Second); (h.task() == nil) != (c.hang != "") {
					t.Fatalf("the container is %v", h.task())
				}
				h.kill()
				h.fake.SetHang(c.hang, false)
				for _, damage := range c.damage {
					damage(h)
				}
				h.boot()
				if h.after(10 * time.Second); h.task() != nil {
					f.exitTask(h, 0)
				}
				f.expectJob(time.Second, c.want)
				f.expectStarts(c.starts)
			})
		})
	}
}

// After a reboot, other pods run their init containers again.
func TestInitContainerOfAJobRunsOnce(t *testing.T) {
	withJobs(t, 1, 0, func(t *testing.T, f *jobFleet) {
		h := f.hosts[0]
		h.apply(taskOf("", "", "initContainers: [{name: first, image: busybox}]"))
		f.within(time.Minute, "the init container runs", func() bool { return len(h.running()) == 1 })
		h.fake.SetHang("create", true)
		h.fake.Exit(h.running()[0].ID, 0)
		h.after(time.Second)
		h.kill()
		h.fake.SetHang("create", false)
		h.fake.Reboot()
		h.boot()
		f.expectJob(time.Minute, "Failed/BackoffLimitExceeded: Interrupted")
		f.expectStarts("1")
	})
}

func TestFinishedPodOfAJobKeepsOnlyItsLogs(t *testing.T) {
	withJobs(t, 1, 0, func(t *testing.T, f *jobFleet) {
		h := f.hosts[0]
		withPort := func(text string) string {
			return strings.Replace(text, "image:", "ports: [{containerPort: 80, hostPort: 80}], image:", 1)
		}
		h.apply(withPort(taskOf("", "", "")))
		f.awaitTask(h)
		log := pod.LogPath(h.cfg.Runtime.PodLogs, h.onlyPod(), taskName, 0)
		mustSucceed(t, errors.Join(os.MkdirAll(filepath.Dir(log), 0o700), os.WriteFile(log, []byte("2000-01-01T00:00:00Z stdout F done\n"), 0o600)))
		f.exitTask(h, 7)
		for range 2 {
			h.after(time.Minute)
			h.loop.localPods.Pods.Config.ExpiringLogs.Expire(time.Now())
			var text strings.Builder
			p := h.onlyPod()
			mustSucceed(t, (&backend{loop: h.loop, runtime: h.fake, podLogs: h.cfg.Runtime.PodLogs}).Logs(t.Context(), p, &corev1.PodLogOptions{Container: taskName}, &text))
			networks, _ := h.fake.PodUIDs(t.Context())
			files, _ := os.ReadDir(h.cfg.data().podsDir())
			if text.String() != "done\n" || p.Status.ContainerStatuses[0].State.Terminated.ExitCode != 7 || len(networks)+len(h.fake.List()) > 0 ||
				len(files) != 1 || filepath.Ext(files[0].Name()) == ".json" { // earlier releases read those
				t.Fatalf("the log is %q, the status %+v, the networks %v, the files %v", text.String(), p.Status, networks, files)
			}
			h.kill()
			h.boot()
		}
		h.apply(withPort(webOf("busybox", "")))
		if h.after(time.Second); len(h.running()) != 1 {
			t.Error("the finished pod holds its host port")
		}
		f.deleteTask()
		h.after(time.Minute)
		h.loop.localPods.Pods.Config.ExpiringLogs.Expire(time.Now())
		if _, err := os.Stat(log); !os.IsNotExist(err) {
			t.Errorf("the log of the deleted Job: %v", err)
		}
	})
}

func TestStoppedPodOfAJobDoesNotRunAgain(t *testing.T) {
	deletePod := func(h *fleetHost) { mustSucceed(h.t, h.delete(pods.Resource, "default", h.ownPod().Name)) }
	for _, c := range []struct {
		name string
		stop func(*fleetHost)
		want string
	}{
		{"deleted", deletePod, "Failed/BackoffLimitExceeded: Interrupted"},
		{"deleted afterwards", func(h *fleetHost) { h.fake.Exit(h.task().ID, 0); h.after(time.Minute); deletePod(h) }, "Complete/CompletionsReached: Succeeded"},
		{"shut down", func(h *fleetHost) { <-h.shutDown(); h.kill(); h.fake.Reboot(); h.boot() }, "Failed/BackoffLimitExceeded: Failed"},
		{"evicted", func(h *fleetHost) {
			uid := h.ownPod().UID
			mustSucceed(h.t, h.do(func() error { return h.loop.localPods.EvictPod(uid, "too large", false) }))
		}, "Failed/BackoffLimitExceeded: Failed"},
		{"left the fleet", func(h *fleetHost) {
			if h.leave(); h.podRecords() > 0 {
				h.t.Error("the pod blocks picket leave")
			}
			h.boot()
		}, "Failed/BackoffLimitExceeded: Interrupted"},
	} {
		t.Run(c.name, func(t *testing.T) {
			withJobs(t, 1, 0, func(t *testing.T, f *jobFleet) {
				h := f.hosts[0]
				h.apply(taskOf("", "", ""))
				f.awaitTask(h)
				c.stop(h)
				h.after(time.Minute)
				f.expectJob(0, c.want)
				f.expectStarts("1")
			})
		})
	}
}

func TestJobOnAFullDisk(t *testing.T) {
	withJobs(t, 1, 1, func(t *testing.T, f *jobFleet) {
		door, full := f.hosts[0], f.hosts[1]
		db := full.loop.State.DB
		full.fillDisk()
		door.apply(taskOf("", "", ""))
		f.exitTask(door, 0)
		door.after(20 * time.Second)
		f.expectStarts("1 0")
		if host := door.taskReport().Hosts[1]; host.Reason != "CannotSave" || full.eventsOf("NotRemembered") == nil {
			t.Errorf("the host is reported as %+v", host)
		}
		mustSucceed(t, full.do(func() error { full.loop.State.DB = db; return nil }))
		f.exitTask(full, 0)
		f.expectJob(time.Second, "Complete/CompletionsReached: Succeeded Succeeded")
	})
}

func TestJobAfterALostDisk(t *testing.T) {
	withJobs(t, 1, 2, func(t *testing.T, f *jobFleet) {
		door, lost := f.hosts[0], f.hosts[1]
		door.apply(taskOf("", "", ""))
		f.exitTask(door, 0)
		f.exitTask(lost, 0)
		f.awaitTask(f.hosts[2])
		f.expectStarts("1 1 1")
		lost.powerCut()
		mustSucceed(t, errors.Join(os.Remove(filepath.Join(lost.dir, "state.db")), os.RemoveAll(lost.cfg.data().podsDir())))
		lost.boot()
		created := door.taskJob().CreationTimestamp.Time
		mustSucceed(t, lost.do(func() error { lost.loop.State.Created = created.Add(-time.Hour); return nil })) // its clock is behind
		door.after(30 * time.Second)
		f.exitTask(f.hosts[2], 0)
		f.expectJob(time.Minute, "Complete/HostsMissed: Succeeded Missed Succeeded")
		f.expectStarts("1 1 1")
	})
}

// A host that returns with an old copy of the Job starts nothing, although its turn seems to have come.
func TestJobDoesNotRunLate(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for _, how := range []string{"restart", "partition", "reap"} {
		t.Run(how, func(t *testing.T) {
			withJobs(t, 2, 1, func(t *testing.T, f *jobFleet) {
				door, late := f.hosts[0], f.hosts[2]
				if how == "reap" {
					for _, h := range f.hosts[:2] {
						h.kill()
						h.cfg.Cluster.ReapAfter = time.Minute
						h.boot()
					}
					f.within(time.Minute, "all are ready", f.allReady)
				}
				// The host waits for its second attempt, which needs nothing from other hosts.
				door.apply(taskOf("", "parallelism: 3, backoffLimit: 5", ""))
				for range 3 {
					f.exitTask(late, 1)
				}
				f.net.Partition(namesOf(f.hosts[:2]), []string{"host-03"})
				if how != "partition" {
					late.kill()
				}
				f.deleteTask()
				door.after(time.Minute)
				if how == "reap" {
					f.within(5*time.Minute, "the host is reaped", func() bool {
						return inLoop(door.testHost, func() bool { return door.loop.hosts.Roster["host-03"].Out })
					})
				}
				if how != "partition" {
					late.boot()
					door.after(20 * time.Second)
				}
				f.net.Heal()
				f.expectJob(2*time.Minute, "no Job")
				f.expectStarts("1 1 3")
			})
		})
	}
}

func TestJobInAPartition(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withJobs(t, 2, 1, func(t *testing.T, f *jobFleet) {
		first, second := f.hosts[0], f.hosts[1]
		first.apply(taskOf("", "", ""))
		f.awaitTask(first)
		first.after(time.Second)
		f.net.Partition([]string{"host-01"}, namesOf(f.hosts[1:]))
		f.exitTask(first, 0)
		first.after(time.Minute)
		f.expectStarts("1 0 0")
		if got := second.taskSummary(); got != "Blocked/HostUnreachable: Running Waiting Waiting" {
			t.Errorf("the other side shows %q", got)
		}
		f.net.Heal()
		f.exitTask(second, 0)
		f.exitTask(f.hosts[2], 0)
		f.expectJob(time.Second, threeSucceeded)
	})
}

func TestJobWithoutAnUnreachableHost(t *testing.T) {
	withJobs(t, 1, 1, func(t *testing.T, f *jobFleet) {
		door, away := f.hosts[0], f.hosts[1]
		away.kill()
		door.kill()
		door.boot() // it cannot sync now, but knows all about its own Job
		door.after(30 * time.Second)
		door.apply(taskOf("", "", ""))
		f.exitTask(door, 0)
		f.expectJob(time.Second, "Complete/HostsMissed: Succeeded Missed")
		away.boot()
		f.expectJob(time.Minute, "Complete/HostsMissed: Succeeded Missed")
		door.after(10 * time.Second)
		f.expectStarts("1 0")
	})
}

// The pod exists, but its command has not started when the Job ends.
func TestPendingPodOfAJobDoesNotStartLate(t *testing.T) {
	fail := func(f *jobFleet) { f.exitTask(f.hosts[0], 1) }
	for _, c := range []struct {
		name          string
		init, restart bool
		end           func(*jobFleet)
		want, starts  string
	}{
		{"finished", false, false, fail, "Failed/BackoffLimitExceeded: Failed Failed", "1 0"},
		{"deleted before a restart", false, true, (*jobFleet).deleteTask, "no Job", "1 0"},
		{"finished after an init container", true, true, fail, "Failed/BackoffLimitExceeded: Failed Failed", "2 1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			withJobs(t, 1, 1, func(t *testing.T, f *jobFleet) {
				door, late := f.hosts[0], f.hosts[1]
				late.fake.SetHang("image", !c.init)
				if c.init {
					door.apply(taskOf("", "parallelism: 2", "initContainers: [{name: first, image: busybox}]"))
					f.within(time.Minute, "the init containers run", func() bool { return len(door.running())+len(late.running()) == 2 })
					door.fake.Exit(door.running()[0].ID, 0)
				} else {
					door.apply(taskOf("", "parallelism: 2", ""))
				}
				if door.after(5 * time.Second); c.restart {
					late.kill()
				}
				if c.init {
					late.fake.QuietExit(late.running()[0].ID, 0)
				}
				c.end(f)
				door.after(5 * time.Second)
				if late.fake.SetHang("image", false); c.restart {
					f.net.Partition([]string{"host-01"}, []string{"host-02"})
					late.boot()
					door.after(20 * time.Second)
					f.net.Heal()
				}
				f.expectJob(2*time.Minute, c.want)
				door.after(time.Minute)
				f.expectStarts(c.starts)
			})
		})
	}
}

func TestJobWhileContainerdIsDown(t *testing.T) {
	withJobs(t, 1, 1, func(t *testing.T, f *jobFleet) {
		door, h := f.hosts[0], f.hosts[1]
		door.apply(taskOf(`picket.io/progress-deadline: "120"`, "", ""))
		f.awaitTask(door)
		h.fake.SetDown(true)
		f.exitTask(door, 0)
		door.after(time.Minute)
		if host := door.taskReport().Hosts[1]; host.Attempts != 0 || host.Reason != "ContainerdUnreachable" {
			t.Fatalf("the host is reported as %+v", host)
		}
		h.fake.SetDown(false)
		f.awaitTask(h)
		h.fake.SetDown(true)
		f.within(3*time.Minute, "the Job fails", func() bool { return door.taskReport().Reason == "ProgressDeadlineExceeded" })
		h.fake.SetDown(false)
	})
}

func TestJobAfterTheClockWasSetBack(t *testing.T) {
	withJobs(t, 1, 1, func(t *testing.T, f *jobFleet) {
		door, h := f.hosts[0], f.hosts[1]
		ahead := binary.BigEndian.AppendUint64(nil, uint64(time.Now().Add(24*time.Hour).Unix()))
		mustSucceed(t, h.loop.State.DB.Update(func(tx *bbolt.Tx) error { return tx.Bucket([]byte("sequences")).Put([]byte("born"), ahead) }))
		h.kill()
		h.boot()
		door.after(30 * time.Second)
		door.apply(taskOf("", "", ""))
		door.after(5 * time.Second)
		h.kill() // the correction is saved
		h.boot()
		f.exitTask(door, 0)
		f.exitTask(h, 0)
		f.expectJob(time.Second, "Complete/CompletionsReached: Succeeded Succeeded")
	})
}
