package agenttest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/host/reboot/reboottest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/runtime"
)

// MakeRebootable restarts each agent on a machine that can reboot.
func (f *Fleet) MakeRebootable() {
	f.T.Helper()
	for _, h := range f.Hosts {
		h.Kill()
		h.Config.ReplaceMachine(&reboottest.Machine{})
		h.Boot()
	}
	f.Within(time.Minute, "all are ready", f.AllReady)
}

func (h *FleetHost) Firmware() *reboottest.Machine {
	return h.Config.Machine().(*reboottest.Machine)
}

// RebootJob returns a Job without a pod and without a settle time. Its deadline is two minutes.
func RebootJob(when string) string { return RebootJobWith(when, "picket.io/reboot-settle: 0s") }

// RebootJobWith returns a Job that reboots the hosts, with further annotations.
func RebootJobWith(when, annotations string) string {
	return `{apiVersion: batch/v1, kind: Job, metadata: {name: task, annotations:
  {picket.io/run-on: EveryHost, picket.io/progress-deadline: "120", picket.io/reboot: ` + when + `, ` + annotations + `}}}`
}

// TaskName is the name of the Job in these tests, and of its container.
const TaskName = "task"

// TaskOf returns the Job task. The arguments are further entries of its annotations, its spec and its pod's spec, in YAML's flow style.
func TaskOf(annotations, spec, podSpec string) string {
	more := func(entries string) string {
		if entries == "" {
			return ""
		}
		return ", " + entries
	}
	return fmt.Sprintf(`{apiVersion: batch/v1, kind: Job, metadata: {name: task, annotations: {picket.io/run-on: EveryHost%s}},
  spec: {template: {spec: {restartPolicy: Never, containers: [{name: task, image: busybox}]%s}}%s}}`, more(annotations), more(podSpec), more(spec))
}

// JobFleet is a fleet that can run Jobs.
type JobFleet struct {
	*Fleet
	started map[string]int // by host; see Starts
}

// NewJobFleet adds the helpers for Jobs to a fleet.
func NewJobFleet(f *Fleet) *JobFleet { return &JobFleet{f, map[string]int{}} }

// WithJobs runs a fleet of doors, followed by plain hosts.
func WithJobs(t *testing.T, doors, plain int, test func(t *testing.T, f *JobFleet)) {
	t.Helper()
	WithFleet(t, doors, func(t *testing.T, f *Fleet) {
		for i := range plain {
			f.Add(fmt.Sprintf("host-%02d", doors+i+1), false)
		}
		f.Within(time.Minute, "all are ready", f.AllReady)
		f.Within(time.Minute, "all have synced", func() bool {
			return doors+plain == 1 || f.Everywhere(func(h *FleetHost) bool { return h.Loop.State.FirstSync() != nil })
		})
		test(t, NewJobFleet(f))
	})
}

// Starts returns how many containers each host has started, as "1 1 0". Call it before a host loses its containerd.
func (f *JobFleet) Starts() string {
	var counts []string
	for _, h := range f.Hosts {
		for _, call := range h.Fake.Take() {
			if strings.HasPrefix(call, "start ") {
				f.started[h.Config.Node.Name]++
			}
		}
		counts = append(counts, fmt.Sprint(f.started[h.Config.Node.Name]))
	}
	return strings.Join(counts, " ")
}

func (f *JobFleet) ExpectStarts(want string) {
	f.T.Helper()
	if got := f.Starts(); got != want {
		f.T.Fatalf("the hosts have started %s containers, want %s", got, want)
	}
}

// Task returns the running container of the Job on a host; nil if there is none.
func (h *Host) Task() *runtime.ContainerStatus {
	running := h.Running()
	if i := slices.IndexFunc(running, func(c runtime.ContainerStatus) bool { return c.Name == TaskName }); i >= 0 {
		return &running[i]
	}
	return nil
}

func (f *JobFleet) AwaitTask(h *FleetHost) {
	f.T.Helper()
	f.Within(2*time.Minute, h.Config.Node.Name+" runs the Job", func() bool { return h.Task() != nil })
}

// ExitTask waits until a host runs the Job, and ends its container.
func (f *JobFleet) ExitTask(h *FleetHost, code int32) {
	f.T.Helper()
	f.AwaitTask(h)
	h.Fake.Exit(h.Task().ID, code)
	h.Quiet()
}

// TaskJob returns the Job as the host serves it; nil if it does not exist.
func (h *Host) TaskJob() *batchv1.Job {
	o, _ := h.Loop.Cache.Get(objects.ResourceJobs, "default", TaskName)
	j, _ := o.(*batchv1.Job)
	return j
}

func (h *Host) TaskReport() *job.Report {
	h.T.Helper()
	report, err := (&agent.Backend{Loop: h.Loop}).JobReport(h.T.Context(), types.NamespacedName{Namespace: "default", Name: TaskName})
	MustSucceed(h.T, err)
	return report
}

// TaskSummary returns the state and the reason of the Job, and the states of its hosts.
func (h *Host) TaskSummary() string {
	if h.TaskJob() == nil {
		return "no Job"
	}
	r := h.TaskReport()
	text := strings.TrimSuffix(r.State+"/"+r.Reason, "/") + ":"
	for _, host := range r.Hosts {
		text += " " + string(host.State)
	}
	return text
}

// ExpectJob waits until all running hosts show a summary.
func (f *JobFleet) ExpectJob(limit time.Duration, want string) {
	f.T.Helper()
	for began := time.Now(); !f.Everywhere(func(h *FleetHost) bool { return h.TaskSummary() == want }); f.Hosts[0].After(100 * time.Millisecond) {
		if time.Since(began) <= limit {
			continue
		}
		for _, h := range f.Up() {
			f.T.Errorf("%s shows %q", h.Config.Node.Name, h.TaskSummary())
			if h.TaskJob() != nil {
				f.T.Logf("%+v", h.TaskReport().Hosts)
			}
		}
		f.T.Fatalf("want %q within %s", want, limit)
	}
	f.Hosts[0].Quiet()
}

func (h *Host) EditTask(change func(*batchv1.Job)) {
	h.T.Helper()
	j := h.TaskJob().DeepCopy()
	change(j)
	_, err := h.Write(cache.Write{Resource: objects.ResourceJobs, Namespace: "default", Name: TaskName, Object: j})
	MustSucceed(h.T, err)
}

func (f *JobFleet) DeleteTask() {
	f.T.Helper()
	MustSucceed(f.T, f.Hosts[0].Delete(objects.ResourceJobs, "default", TaskName))
}
