package jobs_test

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
)

func busyHosts(f *agenttest.JobFleet) []*agenttest.FleetHost {
	return slices.DeleteFunc(f.Up(), func(h *agenttest.FleetHost) bool { return h.Task() == nil })
}

const threeSucceeded = "Complete/CompletionsReached: Succeeded Succeeded Succeeded"

func TestJobRunsOnceOnEveryHost(t *testing.T) {
	agenttest.WithJobs(t, 2, 3, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[1]
		door.Apply(agenttest.TaskOf("", "parallelism: 2", ""))
		for left := 5; left > 0; left-- {
			door.After(5 * time.Second)
			busy := busyHosts(f)
			if len(busy) != min(left, 2) || door.TaskJob().Status.Active != int32(len(busy)) {
				t.Fatalf("%v run with %d hosts left; the status is %+v", agenttest.NamesOf(busy), left, door.TaskJob().Status)
			}
			f.ExitTask(busy[0], 0)
		}
		f.ExpectJob(time.Second, "Complete/CompletionsReached:"+strings.Repeat(" Succeeded", 5))
		door.After(time.Minute)
		f.ExpectStarts("1 1 1 1 1")
		for _, h := range f.Hosts {
			j := h.TaskJob()
			if j.Status.Succeeded != 5 || j.Status.CompletionTime == nil || len(h.Pods()) != 5 || len(h.Fake.List()) > 0 {
				t.Fatalf("%s has the status %+v, the pods %s and the containers %v", h.Config.Node.Name, j.Status, agenttest.PodNames(h.Pods()), h.Fake.List())
			}
			for _, host := range h.TaskReport().Hosts {
				o, _ := h.Loop.Cache.Get(pods.Resource, "default", host.Pod)
				p, _ := o.(*corev1.Pod)
				if p == nil || !metav1.IsControlledBy(p, j) || p.OwnerReferences[0].Name != agenttest.TaskName || len(p.Labels) != 4 ||
					p.Status.Phase != corev1.PodSucceeded || p.Status.ContainerStatuses[0].State.Terminated == nil {
					t.Fatalf("%s shows the pod of %s as %+v", h.Config.Node.Name, host.Node, p)
				}
			}
			if h.Loop.Cache.Len(objects.ResourceDaemonSets)+h.Loop.Cache.Len(objects.ResourceRevisions) > 0 {
				t.Error("the internal DaemonSet is published")
			}
			if e := h.Entries()[objects.EntryName("default", agenttest.TaskName)]; !e.WakeUp().IsZero() || e.IsDue(time.Now()) || e.Peers.ByHost != nil {
				t.Errorf("the finished Job still causes work on %s", h.Config.Node.Name)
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
			agenttest.WithJobs(t, 1, 2, func(t *testing.T, f *agenttest.JobFleet) {
				f.Hosts[0].Apply(strings.Replace(agenttest.TaskOf(c.annotations, c.spec, ""), "Never", "OnFailure", 1))
				for i, codes := range c.codes {
					for _, code := range codes {
						f.ExitTask(f.Hosts[i], code)
					}
				}
				f.ExpectJob(time.Second, c.want)
				f.Hosts[0].After(time.Minute)
				f.ExpectStarts(c.starts)
				if failed := f.Hosts[2].TaskReport().Hosts[1]; failed.ExitCode == nil || *failed.ExitCode != 3 || failed.Attempts != len(c.codes[1]) {
					t.Errorf("the failed host is reported as %+v", failed)
				}
			})
		})
	}
}

func TestJobInWaves(t *testing.T) {
	agenttest.WithJobs(t, 2, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		door.Apply(agenttest.TaskOf(`picket.io/waves: "kubernetes.io/hostname=host-03", picket.io/wave-soak: Hold`, "parallelism: 3", ""))
		f.ExitTask(f.Hosts[2], 0)
		door.After(30 * time.Second)
		f.ExpectJob(0, "Held/WaveHeld: Waiting Waiting Succeeded")
		_, err := (&agent.Backend{Loop: f.Hosts[1].Loop}).Promote(t.Context(), types.NamespacedName{Namespace: "default", Name: agenttest.TaskName}, api.Promotion{Job: true}, "ana")
		agenttest.MustSucceed(t, err)
		f.ExitTask(f.Hosts[1], 0)
		f.ExitTask(f.Hosts[0], 0)
		f.ExpectJob(time.Second, threeSucceeded)

		uid := door.TaskJob().UID
		f.DeleteTask()
		f.Within(15*time.Second, "the stage and the finish are forgotten", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				name := objects.EntryName("default", agenttest.TaskName)
				return !h.IsStored(objects.StageKey(name)) && !h.IsStored(objects.FinishKey(name, uid))
			})
		})
	})
}

func TestSuspendedJob(t *testing.T) {
	agenttest.WithJobs(t, 1, 2, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		door.Apply(agenttest.TaskOf("", "", ""))
		f.AwaitTask(door)
		door.EditTask(func(j *batchv1.Job) { j.Spec.Suspend = new(true) })
		door.After(time.Second)
		f.ExitTask(door, 0)
		door.After(30 * time.Second)
		f.ExpectJob(0, "Suspended/JobSuspended: Succeeded Waiting Waiting")
		door.EditTask(func(j *batchv1.Job) { j.Spec.Suspend, j.Spec.Parallelism = new(false), new(int32(2)) })
		f.ExitTask(f.Hosts[2], 0)
		f.ExitTask(f.Hosts[1], 0)
		f.ExpectJob(time.Second, threeSucceeded)
		f.ExpectStarts("1 1 1")
	})
}

func TestJobDeadlineAndTTL(t *testing.T) {
	agenttest.WithJobs(t, 1, 2, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		door.Apply(agenttest.TaskOf("", "activeDeadlineSeconds: 20, ttlSecondsAfterFinished: 30", ""))
		f.ExitTask(door, 0)
		f.ExpectJob(22*time.Second, "Failed/DeadlineExceeded: Succeeded Failed Missed")
		if door.After(25 * time.Second); door.TaskJob() == nil || len(busyHosts(f)) > 0 {
			t.Fatalf("the Job is %v, and %v run it", door.TaskJob(), agenttest.NamesOf(busyHosts(f)))
		}
		f.ExpectJob(10*time.Second, "no Job")
		door.After(time.Second)
		for _, h := range f.Hosts {
			records, err := h.Loop.State.JobRecords()
			files, _ := os.ReadDir(agent.DataDir(h.Config.DataDir).PodsDir())
			if err != nil || len(records)+len(files)+len(h.Entries())+len(h.Pods())+len(h.EventsOf("Started")) > 0 {
				t.Errorf("%s keeps %v, %v, %v and the pods %s (%v)", h.Config.Node.Name, records, files, h.Entries(), agenttest.PodNames(h.Pods()), err)
			}
		}
	})
}

func TestJobAndDaemonSetOfOneName(t *testing.T) {
	agenttest.WithJobs(t, 1, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		door.Apply(strings.Replace(agenttest.WebOf("busybox", ""), "metadata: {name: web}", "metadata: {name: task}", 1))
		for range 2 { // the second Job must not see the statuses or the finish of the first
			door.Apply(agenttest.TaskOf("", "", ""))
			f.ExitTask(door, 0)
			f.ExitTask(f.Hosts[1], 0)
			f.ExpectJob(time.Second, "Complete/CompletionsReached: Succeeded Succeeded")
			f.DeleteTask()
		}
		door.After(5 * time.Second)
		f.ExpectStarts("3 3")
		for _, h := range f.Hosts {
			if s := h.DaemonSet(agenttest.TaskName).Status; s.NumberAvailable != 2 || len(h.Pods()) != 2 {
				t.Errorf("%s shows the DaemonSet as %+v, with the pods %s", h.Config.Node.Name, s, agenttest.PodNames(h.Pods()))
			}
		}
	})
}

func TestSecretsOfAJob(t *testing.T) {
	agenttest.WithJobs(t, 1, 2, func(t *testing.T, f *agenttest.JobFleet) {
		door, user, other := f.Hosts[0], f.Hosts[1], f.Hosts[2]
		label := func(n *corev1.Node) { n.Labels["role"] = "db" }
		agenttest.MustSucceed(t, door.ChangeNodeOf("host-02", label))
		door.Apply(agenttest.LoginOf)
		door.Apply(strings.Replace(agenttest.TaskOf("", "", "nodeSelector: {role: db}"), "image:", "envFrom: [{secretRef: {name: login}}], image:", 1))
		f.AwaitTask(user)
		if env := user.Fake.Config(user.Task().ID).Env; !slices.Contains(env, "password="+agenttest.LoginValue) {
			t.Errorf("the container has %v", env)
		}
		agenttest.MustSucceed(t, door.ChangeNodeOf("host-03", label)) // too late for this Job
		mayRead := func(node string) bool { return door.Loop.Fleet.Grants(node, "Secret/default/login") }
		if door.After(5 * time.Second); other.HasSecret("login") || mayRead("host-03") {
			t.Error("a host that does not run the Job gets its Secret")
		}
		f.ExitTask(user, 0)
		f.Within(5*time.Minute, "the Secret is withdrawn", func() bool { return !user.HasSecret("login") && !mayRead("host-02") })
	})
}
