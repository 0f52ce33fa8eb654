package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/job"
	"github.com/picketd/picket/internal/longtest"
	"github.com/picketd/picket/runtime"
)

// taskName is the name of the Job in these tests, and of its container.
const taskName = "task"

// taskOf returns the Job task. The arguments are further entries of its annotations, its spec and its pod's spec, in YAML's flow style.
func taskOf(annotations, spec, podSpec string) string {
	more := func(entries string) string {
		if entries == "" {
			return ""
		}
		return ", " + entries
	}
	return fmt.Sprintf(`{apiVersion: batch/v1, kind: Job, metadata: {name: task, annotations: {picket.io/run-on: EveryHost%s}},
  spec: {template: {spec: {restartPolicy: Never, containers: [{name: task, image: busybox}]%s}}%s}}`, more(annotations), more(podSpec), more(spec))
}

// jobFleet is a fleet that can run Jobs.
type jobFleet struct {
	*testFleet
	started map[string]int // by host; see starts
}

// withJobs runs a fleet of doors, followed by plain hosts.
func withJobs(t *testing.T, doors, plain int, test func(t *testing.T, f *jobFleet)) {
	t.Helper()
	withFleet(t, doors, func(t *testing.T, f *testFleet) {
		for i := range plain {
			f.add(fmt.Sprintf("host-%02d", doors+i+1), false)
		}
		f.within(time.Minute, "all are ready", f.allReady)
		f.raise()
		f.within(time.Minute, "all have synced", func() bool {
			return doors+plain == 1 || f.everywhere(func(h *fleetHost) bool { return h.loop.State.FirstSync() != nil })
		})
		test(t, &jobFleet{f, map[string]int{}})
	})
}

// starts returns how many containers each host has started, as "1 1 0". Call it before a host loses its containerd.
func (f *jobFleet) starts() string {
	var counts []string
	for _, h := range f.hosts {
		for _, call := range h.fake.Take() {
			if strings.HasPrefix(call, "start ") {
				f.started[h.cfg.Node.Name]++
			}
		}
		counts = append(counts, fmt.Sprint(f.started[h.cfg.Node.Name]))
	}
	return strings.Join(counts, " ")
}

func (f *jobFleet) expectStarts(want string) {
	f.t.Helper()
	if got := f.starts(); got != want {
		f.t.Fatalf("the hosts have started %s containers, want %s", got, want)
	}
}

// task returns the running container of the Job on a host; nil if there is none.
func (h *testHost) task() *runtime.ContainerStatus {
	running := h.running()
	if i := slices.IndexFunc(running, func(c runtime.ContainerStatus) bool { return c.Name == taskName }); i >= 0 {
		return &running[i]
	}
	return nil
}

func (f *jobFleet) busyHosts() []*fleetHost {
	return slices.DeleteFunc(f.up(), func(h *fleetHost) bool { return h.task() == nil })
}

func (f *jobFleet) awaitTask(h *fleetHost) {
	f.t.Helper()
	f.within(2*time.Minute, h.cfg.Node.Name+" runs the Job", func() bool { return h.task() != nil })
}

// exitTask waits until a host runs the Job, and ends its container.
func (f *jobFleet) exitTask(h *fleetHost, code int32) {
	f.t.Helper()
	f.awaitTask(h)
	h.fake.Exit(h.task().ID, code)
	h.quiet()
}

// taskJob returns the Job as the host serves it; nil if it does not exist.
func (h *testHost) taskJob() *batchv1.Job {
	o, _ := h.loop.Cache.Get(objects.ResourceJobs, "default", taskName)
	j, _ := o.(*batchv1.Job)
	return j
}

func (h *testHost) taskReport() *job.Report {
	h.t.Helper()
	report, err := (&backend{loop: h.loop}).jobReport(h.t.Context(), types.NamespacedName{Namespace: "default", Name: taskName})
	mustSucceed(h.t, err)
	return report
}

// taskSummary returns the state and the reason of the Job, and the states of its hosts.
func (h *testHost) taskSummary() string {
	if h.taskJob() == nil {
		return "no Job"
	}
	r := h.taskReport()
	text := strings.TrimSuffix(r.State+"/"+r.Reason, "/") + ":"
	for _, host := range r.Hosts {
		text += " " + string(host.State)
	}
	return text
}

// expectJob waits until all running hosts show a summary.
func (f *jobFleet) expectJob(limit time.Duration, want string) {
	f.t.Helper()
	for began := time.Now(); !f.everywhere(func(h *fleetHost) bool { return h.taskSummary() == want }); f.hosts[0].after(100 * time.Millisecond) {
		if time.Since(began) <= limit {
			continue
		}
		for _, h := range f.up() {
			if f.t.Errorf("%s shows %q", h.cfg.Node.Name, h.taskSummary()); h.taskJob() != nil {
				f.t.Logf("%+v", h.taskReport().Hosts)
			}
		}
		f.t.Fatalf("want %q within %s", want, limit)
	}
	f.hosts[0].quiet()
}

func (h *testHost) editTask(change func(*batchv1.Job)) {
	h.t.Helper()
	j := h.taskJob().DeepCopy()
	change(j)
	_, err := h.write(api.Write{Resource: objects.ResourceJobs, Namespace: "default", Name: taskName, Object: j})
	mustSucceed(h.t, err)
}

func (f *jobFleet) deleteTask() {
	f.t.Helper()
	mustSucceed(f.t, f.hosts[0].delete(objects.ResourceJobs, "default", taskName))
}

const threeSucceeded = "Complete/CompletionsReached: Succeeded Succeeded Succeeded"

func TestJobRunsOnceOnEveryHost(t *testing.T) {
	withJobs(t, 2, 3, func(t *testing.T, f *jobFleet) {
		door := f.hosts[1]
		door.apply(taskOf("", "parallelism: 2", ""))
		for left := 5; left > 0; left-- {
			door.after(5 * time.Second)
			busy := f.busyHosts()
			if len(busy) != min(left, 2) || door.taskJob().Status.Active != int32(len(busy)) {
				t.Fatalf("%v run with %d hosts left; the status is %+v", namesOf(busy), left, door.taskJob().Status)
			}
			f.exitTask(busy[0], 0)
		}
		f.expectJob(time.Second, "Complete/CompletionsReached:"+strings.Repeat(" Succeeded", 5))
		door.after(time.Minute)
		f.expectStarts("1 1 1 1 1")
		for _, h := range f.hosts {
			j := h.taskJob()
			if j.Status.Succeeded != 5 || j.Status.CompletionTime == nil || len(h.pods()) != 5 || len(h.fake.List()) > 0 {
				t.Fatalf("%s has the status %+v, the pods %s and the containers %v", h.cfg.Node.Name, j.Status, names(h.pods()), h.fake.List())
			}
			for _, host := range h.taskReport().Hosts {
				o, _ := h.loop.Cache.Get(pods.Resource, "default", host.Pod)
				p, _ := o.(*corev1.Pod)
				if p == nil || !metav1.IsControlledBy(p, j) || p.OwnerReferences[0].Name != taskName || len(p.Labels) != 4 ||
					p.Status.Phase != corev1.PodSucceeded || p.Status.ContainerStatuses[0].State.Terminated == nil {
					t.Fatalf("%s shows the pod of %s as %+v", h.cfg.Node.Name, host.Node, p)
				}
			}
			if h.loop.Cache.Len(objects.ResourceDaemonSets)+h.loop.Cache.Len(objects.ResourceRevisions) > 0 {
				t.Error("the internal DaemonSet is published")
			}
			if e := h.entries()[objects.EntryName("default", taskName)]; !e.WakeUp().IsZero() || e.IsDue(time.Now()) || e.Peers.ByHost != nil {
				t.Errorf("the finished Job still causes work on %s", h.cfg.Node.Name)
			}
		}
	})
}

func TestJobFailures(t *testing.T) {
	for _, c := range []struct {
		name, annotations, spec string
		codes                   [][]int32 // of each host's attempts
		want, starts            string
	}{
		{"halt", "", "", [][]int32{{0}, {3}}, "Failed/BackoffLimitExceeded: Succeeded Failed Missed", "1 1 0"},
		{"continue", "picket.io/on-failure: Continue", "", [][]int32{{0}, {3}, {0}}, "Failed/BackoffLimitExceeded: Succeeded Failed Succeeded", "1 1 1"},
		{"retries", "", "backoffLimit: 2", [][]int32{{1, 1, 0}, {1, 2, 3}}, "Failed/BackoffLimitExceeded: Succeeded Failed Missed", "3 3 0"},
	} {
		t.Run(c.name, func(t *testing.T) {
			withJobs(t, 1, 2, func(t *testing.T, f *jobFleet) {
				f.hosts[0].apply(strings.Replace(taskOf(c.annotations, c.spec, ""), "Never", "OnFailure", 1))
				for i, codes := range c.codes {
					for _, code := range codes {
						f.exitTask(f.hosts[i], code)
					}
				}
				f.expectJob(time.Second, c.want)
				f.hosts[0].after(time.Minute)
				f.expectStarts(c.starts)
				if failed := f.hosts[2].taskReport().Hosts[1]; failed.ExitCode == nil || *failed.ExitCode != 3 || failed.Attempts != len(c.codes[1]) {
					t.Errorf("the failed host is reported as %+v", failed)
				}
			})
		})
	}
}

func TestJobInWaves(t *testing.T) {
	withJobs(t, 2, 1, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		door.apply(taskOf(`picket.io/waves: "kubernetes.io/hostname=host-03", picket.io/wave-soak: Hold`, "parallelism: 3", ""))
		f.exitTask(f.hosts[2], 0)
		door.after(30 * time.Second)
		f.expectJob(0, "Held/WaveHeld: Waiting Waiting Succeeded")
		_, err := (&backend{loop: f.hosts[1].loop}).Promote(t.Context(), types.NamespacedName{Namespace: "default", Name: taskName}, api.Promotion{Job: true}, "ana")
		mustSucceed(t, err)
		f.exitTask(f.hosts[1], 0)
		f.exitTask(f.hosts[0], 0)
		f.expectJob(time.Second, threeSucceeded)

		f.deleteTask()
		f.within(15*time.Second, "the stage and the finish are forgotten", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				name := objects.EntryName("default", taskName)
				return !h.isStored(objects.StageKey(name)) && !h.isStored(objects.FinishKey(name))
			})
		})
	})
}

func TestSuspendedJob(t *testing.T) {
	withJobs(t, 1, 2, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		door.apply(taskOf("", "", ""))
		f.awaitTask(door)
		door.editTask(func(j *batchv1.Job) { j.Spec.Suspend = new(true) })
		door.after(time.Second)
		f.exitTask(door, 0)
		door.after(30 * time.Second)
		f.expectJob(0, "Suspended/JobSuspended: Succeeded Waiting Waiting")
		door.editTask(func(j *batchv1.Job) { j.Spec.Suspend, j.Spec.Parallelism = new(false), new(int32(2)) })
		f.exitTask(f.hosts[2], 0)
		f.exitTask(f.hosts[1], 0)
		f.expectJob(time.Second, threeSucceeded)
		f.expectStarts("1 1 1")
	})
}

func TestJobDeadlineAndTTL(t *testing.T) {
	withJobs(t, 1, 2, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		door.apply(taskOf("", "activeDeadlineSeconds: 20, ttlSecondsAfterFinished: 30", ""))
		f.exitTask(door, 0)
		f.expectJob(22*time.Second, "Failed/DeadlineExceeded: Succeeded Failed Missed")
		if door.after(25 * time.Second); door.taskJob() == nil || len(f.busyHosts()) > 0 {
			t.Fatalf("the Job is %v, and %v run it", door.taskJob(), namesOf(f.busyHosts()))
		}
		f.expectJob(10*time.Second, "no Job")
		door.after(time.Second)
		for _, h := range f.hosts {
			records, err := h.loop.State.JobRecords()
			files, _ := os.ReadDir(h.cfg.data().podsDir())
			if err != nil || len(records)+len(files)+len(h.entries())+len(h.pods())+len(h.eventsOf("Started")) > 0 {
				t.Errorf("%s keeps %v, %v, %v and the pods %s (%v)", h.cfg.Node.Name, records, files, h.entries(), names(h.pods()), err)
			}
		}
	})
}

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

func TestJobAndDaemonSetOfOneName(t *testing.T) {
	withJobs(t, 1, 1, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		door.apply(strings.Replace(webOf("busybox", ""), "metadata: {name: web}", "metadata: {name: task}", 1))
		for range 2 { // the second Job must not see the statuses or the finish of the first
			door.apply(taskOf("", "", ""))
			f.exitTask(door, 0)
			f.exitTask(f.hosts[1], 0)
			f.expectJob(time.Second, "Complete/CompletionsReached: Succeeded Succeeded")
			f.deleteTask()
		}
		door.after(5 * time.Second)
		f.expectStarts("3 3")
		for _, h := range f.hosts {
			if s := h.daemonSet(taskName).Status; s.NumberAvailable != 2 || len(h.pods()) != 2 {
				t.Errorf("%s shows the DaemonSet as %+v, with the pods %s", h.cfg.Node.Name, s, names(h.pods()))
			}
		}
	})
}

func TestSecretsOfAJob(t *testing.T) {
	withJobs(t, 1, 2, func(t *testing.T, f *jobFleet) {
		door, user, other := f.hosts[0], f.hosts[1], f.hosts[2]
		label := func(n *corev1.Node) { n.Labels["role"] = "db" }
		mustSucceed(t, door.changeNodeOf("host-02", label))
		door.apply(loginOf)
		door.apply(strings.Replace(taskOf("", "", "nodeSelector: {role: db}"), "image:", "envFrom: [{secretRef: {name: login}}], image:", 1))
		f.awaitTask(user)
		if env := user.fake.Config(user.task().ID).Env; !slices.Contains(env, "password="+loginValue) {
			t.Errorf("the container has %v", env)
		}
		mustSucceed(t, door.changeNodeOf("host-03", label)) // too late for this Job
		mayRead := func(node string) bool { return door.loop.Fleet.Grants(node, "Secret/default/login") }
		if door.after(5 * time.Second); other.hasSecret("login") || mayRead("host-03") {
			t.Error("a host that does not run the Job gets its Secret")
		}
		f.exitTask(user, 0)
		f.within(5*time.Minute, "the Secret is withdrawn", func() bool { return !user.hasSecret("login") && !mayRead("host-02") })
	})
}
