package agent

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/job"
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

		uid := door.taskJob().UID
		f.deleteTask()
		f.within(15*time.Second, "the stage and the finish are forgotten", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				name := objects.EntryName("default", taskName)
				return !h.isStored(objects.StageKey(name)) && !h.isStored(objects.FinishKey(name, uid))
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
