package agent

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/host/reboot/reboottest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/job"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// withMachines runs web on three hosts that can reboot.
func withMachines(t *testing.T, doors int, test func(t *testing.T, f *jobFleet)) {
	t.Helper()
	withMachinesOf(t, doors, 3-doors, test)
}

func withMachinesOf(t *testing.T, doors, plain int, test func(t *testing.T, f *jobFleet)) {
	t.Helper()
	withJobs(t, doors, plain, func(t *testing.T, f *jobFleet) {
		f.makeRebootable()
		f.runWeb(int32(len(f.hosts)))
		test(t, f)
	})
}

// makeRebootable restarts each agent on a machine that can reboot.
func (f *testFleet) makeRebootable() {
	f.t.Helper()
	for _, h := range f.hosts {
		h.kill()
		h.cfg.machine = &reboottest.Machine{}
		h.boot()
	}
	f.within(time.Minute, "all are ready", f.allReady)
}

func (h *fleetHost) firmware() *reboottest.Machine { return h.cfg.machine.(*reboottest.Machine) }

// rebootJob returns a Job without a pod and without a settle time. Its deadline is two minutes.
func rebootJob(when string) string { return rebootJobWith(when, "picket.io/reboot-settle: 0s") }

func rebootJobWith(when, annotations string) string {
	return `{apiVersion: batch/v1, kind: Job, metadata: {name: task, annotations:
  {picket.io/run-on: EveryHost, picket.io/progress-deadline: "120", picket.io/reboot: ` + when + `, ` + annotations + `}}}`
}

func (f *jobFleet) awaitRequest(h *fleetHost) {
	f.t.Helper()
	f.within(time.Minute, h.cfg.Node.Name+" requests its reboot", func() bool { return h.firmware().Requests() > 0 })
}

func (h *fleetHost) powerOn() {
	h.firmware().Boot()
	h.boot()
}

// expectReboots checks how many reboots each host has requested, and the marks that all running hosts show, as "1/rebooting 0 0".
func (f *jobFleet) expectReboots(want string) {
	f.t.Helper()
	for _, observer := range f.up() {
		observer.quiet()
		var hosts []string
		for _, h := range f.hosts {
			text := fmt.Sprint(h.firmware().Requests())
			if mark, ok := fleetinfo.RebootOf(observer.loop.NodeObject(h.cfg.Node.Name).Annotations); ok {
				text += map[bool]string{false: "/rebooting", true: "/overdue"}[mark.Overdue]
			}
			hosts = append(hosts, text)
		}
		if got := strings.Join(hosts, " "); got != want {
			f.t.Fatalf("%s: the reboots are %q, want %q; the Job is %s", observer.cfg.Node.Name, got, want, observer.taskSummary())
		}
	}
}

func TestRebootWaitsForEachHostAndItsDaemons(t *testing.T) {
	longtest.SkipIfShort(t)
	for _, doors := range []int{1, 3} {
		t.Run(fmt.Sprint(doors, " doors"), func(t *testing.T) {
			withMachines(t, doors, func(t *testing.T, f *jobFleet) {
				f.hosts[0].apply(rebootJob(job.RebootAlways))
				for i, h := range f.hosts {
					inTurn := strings.Repeat("1 ", i) + "1/rebooting" + strings.Repeat(" 0", 2-i)
					f.awaitRequest(h)
					f.expectReboots(inTurn)
					for _, step := range []func(){
						func() { h.kill(); h.boot() }, // a restart of the agent is no reboot
						h.powerOff,
						func() { h.fake.SetHang("start", true); h.powerOn() },
					} {
						step()
						time.Sleep(20 * time.Second)
						f.expectReboots(inTurn)
						f.expectNoProblem(0)
					}
					h.fake.SetHang("start", false)
					h.kill()
					h.boot()
				}
				f.expectJob(time.Minute, threeSucceeded)
				time.Sleep(10 * time.Second)
				f.expectReboots("1 1 1")
			})
		})
	}
}

func TestRebootStopsForAHostThatDoesNotReturn(t *testing.T) {
	longtest.SkipIfShort(t)
	for _, doors := range []int{1, 2} { // the only door cannot fail the Job while it is away
		t.Run(fmt.Sprint(doors, " doors"), func(t *testing.T) {
			withMachines(t, doors, func(t *testing.T, f *jobFleet) {
				lost, plain := f.hosts[0], f.hosts[2]
				lost.apply(rebootJob(job.RebootAlways))
				f.awaitRequest(lost)
				lost.powerOff()
				time.Sleep(time.Minute)
				plain.kill()
				plain.boot()
				time.Sleep(50 * time.Second)
				f.expectReboots("1/rebooting 0 0")
				time.Sleep(10 * time.Second)
				f.expectReboots("1/overdue 0 0")
				if plain.podReport().OK {
					t.Error("the overdue host is no problem")
				}
				time.Sleep(3 * time.Minute)
				f.expectReboots("1/overdue 0 0")
				lost.powerOn()
				time.Sleep(time.Minute)
				f.expectReboots("1 0 0")
				if got := plain.taskSummary(); !strings.HasPrefix(got, job.JobFailed) {
					t.Errorf("the Job is %s", got)
				}
			})
		})
	}
}

// The first host boots without its network, and succeeds as far as it can tell.
func TestRebootOfTwoHostsStaysStoppedAfterALateReturn(t *testing.T) {
	for _, doors := range []int{1, 2} {
		t.Run(fmt.Sprint(doors, " doors"), func(t *testing.T) {
			withMachinesOf(t, doors, 2-doors, func(t *testing.T, f *jobFleet) {
				lost, second := f.hosts[0], f.hosts[1]
				lost.apply(rebootJob(job.RebootAlways))
				f.awaitRequest(lost)
				lost.powerOff()
				f.net.Partition([]string{"host-01"}, []string{"host-02"})
				time.Sleep(80 * time.Second)
				lost.powerOn()
				time.Sleep(time.Minute)
				if got := second.taskSummary(); doors == 2 && !strings.HasPrefix(got, "Failed/HostLost") {
					t.Errorf("after the deadline, the Job is %s", got)
				}
				second.kill()
				f.net.Heal()
				second.boot()
				time.Sleep(time.Minute)
				f.expectReboots("1 0")
				f.expectJob(0, "Failed/HostLost: Succeeded Missed")
			})
		})
	}
}

func TestRebootOnlyWhereItIsRequiredAndPossible(t *testing.T) {
	longtest.SkipIfShort(t)
	for _, c := range []struct {
		name              string
		second            reboottest.State
		reboots, messages string
	}{
		{"not required", reboottest.State{}, "0 0 1/rebooting", "no reboot was required"},
		{"unknown", reboottest.State{CheckErr: errors.New("no rpm")}, "0 0 0", "cannot determine whether a reboot is required: no rpm"},
		{"rejected", reboottest.State{Required: true, RebootErr: errors.New("inhibited")}, "0 1 0", "inhibited"},
		{"disabled meanwhile", reboottest.State{Required: true, Disabled: true}, "0 0 0", "systemctl enable picketd"},
	} {
		t.Run(c.name, func(t *testing.T) {
			withMachines(t, 1, func(t *testing.T, f *jobFleet) {
				f.hosts[1].firmware().Set(c.second)
				f.hosts[2].firmware().Set(reboottest.State{Required: true})
				f.hosts[0].apply(rebootJob(job.RebootIfRequired))
				time.Sleep(time.Minute)
				f.expectReboots(c.reboots)
				if got := f.hosts[1].taskReport().Hosts[1]; !strings.Contains(got.Message, c.messages) {
					t.Errorf("the second host is reported as %+v", got)
				}
			})
		})
	}
}

func TestRebootIsCanceledByADeletion(t *testing.T) {
	withMachines(t, 1, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		door.apply(rebootJob(job.RebootAlways))
		f.within(time.Minute, "the turn begins", func() bool { return fleetinfo.IsRebooting(door.ownNode().Annotations) })
		f.deleteTask()
		time.Sleep(time.Minute)
		f.expectReboots("0 0 0")
	})
}

func TestAHostCannotHideBehindAReboot(t *testing.T) {
	withMachines(t, 1, func(t *testing.T, f *jobFleet) {
		door, liar := f.hosts[0], f.hosts[2]
		isHidden := func(uid types.UID) bool {
			mustSucceed(t, liar.do(func() error {
				liar.loop.Node.Report.Reboot.Turn = nodes.RebootTurn{UID: uid, Job: "default/task", Since: time.Now(), Deadline: time.Now().Add(time.Hour)}
				liar.loop.hosts.SaveReport()
				return nil
			}))
			door.after(5 * time.Second)
			return fleetinfo.IsRebooting(door.loop.NodeObject("host-03").Annotations)
		}
		if isHidden("invented") {
			t.Error("the mark needs no Job")
		}
		door.apply(strings.Replace(rebootJob(job.RebootAlways), "kind: Job", "kind: Job, spec: {suspend: true}", 1))
		door.after(5 * time.Second)
		if !isHidden(door.taskJob().UID) {
			t.Fatal("the announcement has not arrived")
		}
		door.after(2 * time.Minute)
		if isHidden(""); isHidden(door.taskJob().UID) {
			t.Error("a second announcement extends the deadline")
		}
	})
}

func TestRebootCountsAReapedHost(t *testing.T) {
	withMachines(t, 1, func(t *testing.T, f *jobFleet) {
		door, second := f.hosts[0], f.hosts[1]
		door.kill()
		door.cfg.Cluster.ReapAfter = time.Minute
		door.boot()
		f.within(time.Minute, "all are ready", f.allReady)
		f.hosts[2].kill()
		f.within(5*time.Minute, "the host is reaped", func() bool {
			return inLoop(door.testHost, func() bool { return door.loop.hosts.Roster["host-03"].Out })
		})
		door.apply(strings.Replace(rebootJob(job.RebootAlways), "kind: Job", "kind: Job, spec: {parallelism: 2}", 1))
		f.awaitRequest(door)
		time.Sleep(10 * time.Second)
		f.expectReboots("1/rebooting 0 0")
		door.powerOff()
		door.powerOn()
		f.awaitRequest(second)
		second.powerOff()
		second.powerOn()
		f.expectJob(time.Minute, "Complete/HostsMissed: Succeeded Succeeded Missed")
	})
}

// A NoSchedule taint lets a daemon continue, but not start again.
func TestRebootKeepsTheDaemonsOfATaintedHost(t *testing.T) {
	longtest.SkipIfShort(t)
	taint := func(door *fleetHost, name string) {
		node := door.loop.NodeObject(name).DeepCopy()
		node.Spec.Taints = []corev1.Taint{{Key: "full", Effect: corev1.TaintEffectNoSchedule}}
		_, err := door.write(api.Write{Resource: nodes.Resource, Name: name, Object: node})
		mustSucceed(door.t, err)
		door.after(time.Second)
	}
	tolerating := strings.Replace(rebootJob(job.RebootAlways), "kind: Job", "kind: Job, spec: {template: {spec: {tolerations: [{operator: Exists}]}}}", 1)
	t.Run("before the Job", func(t *testing.T) {
		withMachines(t, 1, func(t *testing.T, f *jobFleet) {
			taint(f.hosts[0], "host-02")
			f.hosts[0].apply(tolerating)
			time.Sleep(time.Minute)
			f.expectReboots("0 0 0")
			if got := f.hosts[1].taskReport().Hosts[1].Message; !strings.Contains(got, "default/web would not start again") {
				t.Errorf("the host reports %q", got)
			}
			if got := f.hosts[0].taskReport().Message; !strings.Contains(got, "remove the taint, or delete the pod") {
				t.Errorf("the door reports %q", got)
			}
		})
	})
	for required, want := range map[bool]string{false: threeSucceeded, true: "Failed/BackoffLimitExceeded: Succeeded Failed Missed"} {
		t.Run(fmt.Sprint("required is ", required), func(t *testing.T) {
			withMachines(t, 1, func(t *testing.T, f *jobFleet) {
				taint(f.hosts[0], "host-02")
				f.hosts[1].firmware().Set(reboottest.State{Required: required})
				f.hosts[0].apply(strings.Replace(tolerating, job.RebootAlways, job.RebootIfRequired, 1))
				f.expectJob(time.Minute, want)
				f.expectReboots("0 0 0")
			})
		})
	}
	t.Run("after the request", func(t *testing.T) {
		withMachines(t, 1, func(t *testing.T, f *jobFleet) {
			door := f.hosts[0]
			door.apply(tolerating)
			f.awaitRequest(door)
			taint(door, "host-01")
			door.powerOff()
			door.powerOn()
			f.expectJob(3*time.Minute, "Failed/RebootFailed: Failed Missed Missed")
		})
	})
}

func TestRebootFinishesOnADoorThatCannotSync(t *testing.T) {
	withMachines(t, 1, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		f.hosts[1].kill()
		f.hosts[2].kill()
		door.after(time.Minute)
		door.apply(strings.Replace(rebootJob(job.RebootAlways), "kind: Job", "kind: Job, spec: {parallelism: 3, ttlSecondsAfterFinished: 60}", 1))
		f.awaitRequest(door)
		door.powerOff()
		door.powerOn()
		f.expectJob(time.Minute, "Complete/HostsMissed: Succeeded Missed Missed")
		f.expectJob(2*time.Minute, "no Job")
	})
}

func TestRebootOfADeletedJobHoldsBackTheNextJob(t *testing.T) {
	withMachines(t, 1, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		door.apply(rebootJob(job.RebootAlways))
		f.awaitRequest(door)
		f.deleteTask()
		door.kill() // systemd still has the request
		door.boot()
		door.after(2 * time.Minute)
		door.apply(rebootJob(job.RebootAlways))
		time.Sleep(30 * time.Second)
		f.expectReboots("1 0 0")
		door.powerOff()
		door.powerOn()
		f.within(time.Minute, "the next Job begins", func() bool { return door.firmware().Requests() == 2 })
	})
}

func TestRebootThatWasRejectedCanBeRepeated(t *testing.T) {
	withMachines(t, 1, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		door.firmware().Set(reboottest.State{RebootErr: errors.New("inhibited")})
		for range 2 {
			door.apply(rebootJob(job.RebootAlways))
			f.expectJob(time.Minute, "Failed/RebootFailed: Failed Missed Missed")
			f.deleteTask()
		}
	})
}

func TestIsolatedDoorDoesNotFailACompleteJob(t *testing.T) {
	withJobs(t, 2, 1, func(t *testing.T, f *jobFleet) {
		f.hosts[0].apply(taskOf(`picket.io/progress-deadline: "30"`, "activeDeadlineSeconds: 60", "nodeSelector: {kubernetes.io/hostname: host-03}"))
		f.awaitTask(f.hosts[2])
		f.net.Partition([]string{"host-01"}, namesOf(f.hosts[1:]))
		f.exitTask(f.hosts[2], 0)
		time.Sleep(2 * time.Minute)
		f.net.Heal()
		time.Sleep(time.Minute)
		f.expectJob(0, "Complete/CompletionsReached: Succeeded")
	})
}
