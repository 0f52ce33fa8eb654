package jobs_test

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

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// Whatever a host loses while it runs the Job, it starts no container twice.
func TestJobSurvivesCrashes(t *testing.T) {
	const succeeded, interrupted = "Complete/CompletionsReached: Succeeded", "Failed/BackoffLimitExceeded: Interrupted"
	remove := func(pattern string) func(*agenttest.FleetHost) {
		return func(h *agenttest.FleetHost) {
			paths, _ := filepath.Glob(filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), pattern))
			if len(paths) == 0 {
				h.T.Fatalf("no file matches %s", pattern)
			}
			agenttest.MustSucceed(h.T, os.RemoveAll(paths[0]))
		}
	}
	reboot := func(h *agenttest.FleetHost) { h.Fake.Reboot() }
	loseContainers := func(h *agenttest.FleetHost) { h.Fake.Forget(h.Fake.List()[0].ID) }
	for _, c := range []struct {
		name, hang string // hang is the call of containerd during which the agent stops
		damage     []func(*agenttest.FleetHost)
		want       string
		starts     string
	}{
		{"agent, before the pull", "image", nil, succeeded, "1"},
		{"agent, before the creation", "create", nil, succeeded, "1"},
		{"host, before the creation", "create", []func(*agenttest.FleetHost){reboot}, succeeded, "1"},
		{"agent, during the start", "start", nil, interrupted, "1"},
		{"agent, during the run", "", nil, succeeded, "1"},
		{"agent, with an exit meanwhile", "", []func(*agenttest.FleetHost){func(h *agenttest.FleetHost) { h.Fake.QuietExit(h.Task().ID, 0) }}, succeeded, "1"},
		{"host", "", []func(*agenttest.FleetHost){reboot}, interrupted, "1"},
		{"containerd", "", []func(*agenttest.FleetHost){loseContainers}, interrupted, "1"},
		{"containerd and status.json", "", []func(*agenttest.FleetHost){loseContainers, remove("*/status.json")}, interrupted, "1"},
		{"containerd and the pod's directory", "", []func(*agenttest.FleetHost){loseContainers, remove("*-????????????")}, interrupted, "1"},
		{"the pod's record", "", []func(*agenttest.FleetHost){remove("*.job")}, interrupted, "1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			agenttest.WithJobs(t, 1, 0, func(t *testing.T, f *agenttest.JobFleet) {
				h := f.Hosts[0]
				h.Fake.SetHang(c.hang, c.hang != "")
				h.Apply(agenttest.TaskOf("", "", ""))
				if h.After(time.Second); (h.Task() == nil) != (c.hang != "") {
					t.Fatalf("the container is %v", h.Task())
				}
				h.Kill()
				h.Fake.SetHang(c.hang, false)
				for _, damage := range c.damage {
					damage(h)
				}
				h.Boot()
				if h.After(10 * time.Second); h.Task() != nil {
					f.ExitTask(h, 0)
				}
				f.ExpectJob(time.Second, c.want)
				f.ExpectStarts(c.starts)
			})
		})
	}
}

// After a reboot, other pods run their init containers again.
func TestInitContainerOfAJobRunsOnce(t *testing.T) {
	agenttest.WithJobs(t, 1, 0, func(t *testing.T, f *agenttest.JobFleet) {
		h := f.Hosts[0]
		h.Apply(agenttest.TaskOf("", "", "initContainers: [{name: first, image: busybox}]"))
		f.Within(time.Minute, "the init container runs", func() bool { return len(h.Running()) == 1 })
		h.Fake.SetHang("create", true)
		h.Fake.Exit(h.Running()[0].ID, 0)
		h.After(time.Second)
		h.Kill()
		h.Fake.SetHang("create", false)
		h.Fake.Reboot()
		h.Boot()
		f.ExpectJob(time.Minute, "Failed/BackoffLimitExceeded: Interrupted")
		f.ExpectStarts("1")
	})
}

func TestFinishedPodOfAJobKeepsOnlyItsLogs(t *testing.T) {
	agenttest.WithJobs(t, 1, 0, func(t *testing.T, f *agenttest.JobFleet) {
		h := f.Hosts[0]
		withPort := func(text string) string {
			return strings.Replace(text, "image:", "ports: [{containerPort: 80, hostPort: 80}], image:", 1)
		}
		h.Apply(withPort(agenttest.TaskOf("", "", "")))
		f.AwaitTask(h)
		log := pod.LogPath(h.Config.Runtime.PodLogs, h.OnlyPod(), agenttest.TaskName, 0)
		agenttest.MustSucceed(t, errors.Join(os.MkdirAll(filepath.Dir(log), 0o700), os.WriteFile(log, []byte("2000-01-01T00:00:00Z stdout F done\n"), 0o600)))
		f.ExitTask(h, 7)
		for range 2 {
			h.After(time.Minute)
			h.Loop.LocalPods.Pods.Config.ExpiringLogs.Expire(time.Now())
			var text strings.Builder
			p := h.OnlyPod()
			agenttest.MustSucceed(t, (&agent.Backend{Loop: h.Loop, Runtime: h.Fake, PodLogs: h.Config.Runtime.PodLogs}).Logs(t.Context(), p, &corev1.PodLogOptions{Container: agenttest.TaskName}, &text))
			networks, _ := h.Fake.PodUIDs(t.Context())
			files, _ := os.ReadDir(agent.DataDir(h.Config.DataDir).PodsDir())
			if text.String() != "done\n" || p.Status.ContainerStatuses[0].State.Terminated.ExitCode != 7 || len(networks)+len(h.Fake.List()) > 0 ||
				len(files) != 1 || filepath.Ext(files[0].Name()) == ".json" { // earlier releases read those
				t.Fatalf("the log is %q, the status %+v, the networks %v, the files %v", text.String(), p.Status, networks, files)
			}
			h.Kill()
			h.Boot()
		}
		h.Apply(withPort(agenttest.WebOf("busybox", "")))
		if h.After(time.Second); len(h.Running()) != 1 {
			t.Error("the finished pod holds its host port")
		}
		f.DeleteTask()
		h.After(time.Minute)
		h.Loop.LocalPods.Pods.Config.ExpiringLogs.Expire(time.Now())
		if _, err := os.Stat(log); !os.IsNotExist(err) {
			t.Errorf("the log of the deleted Job: %v", err)
		}
	})
}

func TestStoppedPodOfAJobDoesNotRunAgain(t *testing.T) {
	deletePod := func(h *agenttest.FleetHost) {
		agenttest.MustSucceed(h.T, h.Delete(pods.Resource, "default", h.OwnPod().Name))
	}
	for _, c := range []struct {
		name string
		stop func(*agenttest.FleetHost)
		want string
	}{
		{"deleted", deletePod, "Failed/BackoffLimitExceeded: Interrupted"},
		{"deleted afterwards", func(h *agenttest.FleetHost) { h.Fake.Exit(h.Task().ID, 0); h.After(time.Minute); deletePod(h) }, "Complete/CompletionsReached: Succeeded"},
		{"shut down", func(h *agenttest.FleetHost) { <-h.ShutDown(); h.Kill(); h.Fake.Reboot(); h.Boot() }, "Failed/BackoffLimitExceeded: Failed"},
		{"evicted", func(h *agenttest.FleetHost) {
			uid := h.OwnPod().UID
			agenttest.MustSucceed(h.T, h.Do(func() error { return h.Loop.LocalPods.EvictPod(uid, "too large", false) }))
		}, "Failed/BackoffLimitExceeded: Failed"},
		{"left the fleet", func(h *agenttest.FleetHost) {
			if h.Leave(); h.PodRecords() > 0 {
				h.T.Error("the pod blocks picket leave")
			}
			h.Boot()
		}, "Failed/BackoffLimitExceeded: Interrupted"},
	} {
		t.Run(c.name, func(t *testing.T) {
			agenttest.WithJobs(t, 1, 0, func(t *testing.T, f *agenttest.JobFleet) {
				h := f.Hosts[0]
				h.Apply(agenttest.TaskOf("", "", ""))
				f.AwaitTask(h)
				c.stop(h)
				h.After(time.Minute)
				f.ExpectJob(0, c.want)
				f.ExpectStarts("1")
			})
		})
	}
}

func TestJobOnAFullDisk(t *testing.T) {
	agenttest.WithJobs(t, 1, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door, full := f.Hosts[0], f.Hosts[1]
		db := full.Loop.State.DB
		full.FillDisk()
		door.Apply(agenttest.TaskOf("", "", ""))
		f.ExitTask(door, 0)
		door.After(20 * time.Second)
		f.ExpectStarts("1 0")
		if host := door.TaskReport().Hosts[1]; host.Reason != "CannotSave" || full.EventsOf("NotRemembered") == nil {
			t.Errorf("the host is reported as %+v", host)
		}
		agenttest.MustSucceed(t, full.Do(func() error { full.Loop.State.DB = db; return nil }))
		f.ExitTask(full, 0)
		f.ExpectJob(time.Second, "Complete/CompletionsReached: Succeeded Succeeded")
	})
}

func TestJobAfterALostDisk(t *testing.T) {
	agenttest.WithJobs(t, 1, 2, func(t *testing.T, f *agenttest.JobFleet) {
		door, lost := f.Hosts[0], f.Hosts[1]
		door.Apply(agenttest.TaskOf("", "", ""))
		f.ExitTask(door, 0)
		f.ExitTask(lost, 0)
		f.AwaitTask(f.Hosts[2])
		f.ExpectStarts("1 1 1")
		lost.PowerCut()
		agenttest.MustSucceed(t, errors.Join(os.Remove(filepath.Join(lost.Dir, "state.db")), os.RemoveAll(agent.DataDir(lost.Config.DataDir).PodsDir())))
		lost.Boot()
		created := door.TaskJob().CreationTimestamp.Time
		agenttest.MustSucceed(t, lost.Do(func() error { lost.Loop.State.Created = created.Add(-time.Hour); return nil })) // its clock is behind
		door.After(30 * time.Second)
		f.ExitTask(f.Hosts[2], 0)
		f.ExpectJob(time.Minute, "Complete/HostsMissed: Succeeded Missed Succeeded")
		f.ExpectStarts("1 1 1")
	})
}

// A host that returns with an old copy of the Job starts nothing, although its turn seems to have come.
func TestJobDoesNotRunLate(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for _, how := range []string{"restart", "partition", "reap"} {
		t.Run(how, func(t *testing.T) {
			agenttest.WithJobs(t, 2, 1, func(t *testing.T, f *agenttest.JobFleet) {
				door, late := f.Hosts[0], f.Hosts[2]
				if how == "reap" {
					for _, h := range f.Hosts[:2] {
						h.Kill()
						h.Config.Cluster.ReapAfter = time.Minute
						h.Boot()
					}
					f.Within(time.Minute, "all are ready", f.AllReady)
				}
				// The host waits for its second attempt, which needs nothing from other hosts.
				door.Apply(agenttest.TaskOf("", "parallelism: 3, backoffLimit: 5", ""))
				for range 3 {
					f.ExitTask(late, 1)
				}
				f.Net.Partition(agenttest.NamesOf(f.Hosts[:2]), []string{"host-03"})
				if how != "partition" {
					late.Kill()
				}
				f.DeleteTask()
				door.After(time.Minute)
				if how == "reap" {
					f.Within(5*time.Minute, "the host is reaped", func() bool {
						return agenttest.InLoop(door.Host, func() bool { return door.Loop.Hosts.Roster["host-03"].Out })
					})
				}
				if how != "partition" {
					late.Boot()
					door.After(20 * time.Second)
				}
				f.Net.Heal()
				f.ExpectJob(2*time.Minute, "no Job")
				f.ExpectStarts("1 1 3")
			})
		})
	}
}

func TestJobInAPartition(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithJobs(t, 2, 1, func(t *testing.T, f *agenttest.JobFleet) {
		first, second := f.Hosts[0], f.Hosts[1]
		first.Apply(agenttest.TaskOf("", "", ""))
		f.AwaitTask(first)
		first.After(time.Second)
		f.Net.Partition([]string{"host-01"}, agenttest.NamesOf(f.Hosts[1:]))
		f.ExitTask(first, 0)
		first.After(time.Minute)
		f.ExpectStarts("1 0 0")
		if got := second.TaskSummary(); got != "Blocked/HostUnreachable: Running Waiting Waiting" {
			t.Errorf("the other side shows %q", got)
		}
		f.Net.Heal()
		f.ExitTask(second, 0)
		f.ExitTask(f.Hosts[2], 0)
		f.ExpectJob(time.Second, threeSucceeded)
	})
}

func TestJobWithoutAnUnreachableHost(t *testing.T) {
	agenttest.WithJobs(t, 1, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door, away := f.Hosts[0], f.Hosts[1]
		away.Kill()
		door.Kill()
		door.Boot() // it cannot sync now, but knows all about its own Job
		door.After(30 * time.Second)
		door.Apply(agenttest.TaskOf("", "", ""))
		f.ExitTask(door, 0)
		f.ExpectJob(time.Second, "Complete/HostsMissed: Succeeded Missed")
		away.Boot()
		f.ExpectJob(time.Minute, "Complete/HostsMissed: Succeeded Missed")
		door.After(10 * time.Second)
		f.ExpectStarts("1 0")
	})
}

// The pod exists, but its command has not started when the Job ends.
func TestPendingPodOfAJobDoesNotStartLate(t *testing.T) {
	fail := func(f *agenttest.JobFleet) { f.ExitTask(f.Hosts[0], 1) }
	for _, c := range []struct {
		name          string
		init, restart bool
		end           func(*agenttest.JobFleet)
		want, starts  string
	}{
		{"finished", false, false, fail, "Failed/BackoffLimitExceeded: Failed Failed", "1 0"},
		{"deleted before a restart", false, true, (*agenttest.JobFleet).DeleteTask, "no Job", "1 0"},
		{"finished after an init container", true, true, fail, "Failed/BackoffLimitExceeded: Failed Failed", "2 1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			agenttest.WithJobs(t, 1, 1, func(t *testing.T, f *agenttest.JobFleet) {
				door, late := f.Hosts[0], f.Hosts[1]
				late.Fake.SetHang("image", !c.init)
				if c.init {
					door.Apply(agenttest.TaskOf("", "parallelism: 2", "initContainers: [{name: first, image: busybox}]"))
					f.Within(time.Minute, "the init containers run", func() bool { return len(door.Running())+len(late.Running()) == 2 })
					door.Fake.Exit(door.Running()[0].ID, 0)
				} else {
					door.Apply(agenttest.TaskOf("", "parallelism: 2", ""))
				}
				if door.After(5 * time.Second); c.restart {
					late.Kill()
				}
				if c.init {
					late.Fake.QuietExit(late.Running()[0].ID, 0)
				}
				c.end(f)
				door.After(5 * time.Second)
				if late.Fake.SetHang("image", false); c.restart {
					f.Net.Partition([]string{"host-01"}, []string{"host-02"})
					late.Boot()
					door.After(20 * time.Second)
					f.Net.Heal()
				}
				f.ExpectJob(2*time.Minute, c.want)
				door.After(time.Minute)
				f.ExpectStarts(c.starts)
			})
		})
	}
}

func TestJobWhileContainerdIsDown(t *testing.T) {
	agenttest.WithJobs(t, 1, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door, h := f.Hosts[0], f.Hosts[1]
		door.Apply(agenttest.TaskOf(`picket.io/progress-deadline: "120"`, "", ""))
		f.AwaitTask(door)
		h.Fake.SetDown(true)
		f.ExitTask(door, 0)
		door.After(time.Minute)
		if host := door.TaskReport().Hosts[1]; host.Attempts != 0 || host.Reason != "ContainerdUnreachable" {
			t.Fatalf("the host is reported as %+v", host)
		}
		h.Fake.SetDown(false)
		f.AwaitTask(h)
		h.Fake.SetDown(true)
		f.Within(3*time.Minute, "the Job fails", func() bool { return door.TaskReport().Reason == "ProgressDeadlineExceeded" })
		h.Fake.SetDown(false)
	})
}

func TestJobAfterTheClockWasSetBack(t *testing.T) {
	agenttest.WithJobs(t, 1, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door, h := f.Hosts[0], f.Hosts[1]
		ahead := binary.BigEndian.AppendUint64(nil, uint64(time.Now().Add(24*time.Hour).Unix()))
		agenttest.MustSucceed(t, h.Loop.State.DB.Update(func(tx *bbolt.Tx) error { return tx.Bucket([]byte("sequences")).Put([]byte("born"), ahead) }))
		h.Kill()
		h.Boot()
		door.After(30 * time.Second)
		door.Apply(agenttest.TaskOf("", "", ""))
		door.After(5 * time.Second)
		h.Kill() // the correction is saved
		h.Boot()
		f.ExitTask(door, 0)
		f.ExitTask(h, 0)
		f.ExpectJob(time.Second, "Complete/CompletionsReached: Succeeded Succeeded")
	})
}
