package jobs_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/host/reboot/reboottest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// withMachines runs web on three hosts that can reboot.
func withMachines(t *testing.T, doors int, test func(t *testing.T, f *agenttest.JobFleet)) {
	t.Helper()
	withMachinesOf(t, doors, 3-doors, test)
}

func withMachinesOf(t *testing.T, doors, plain int, test func(t *testing.T, f *agenttest.JobFleet)) {
	t.Helper()
	agenttest.WithJobs(t, doors, plain, func(t *testing.T, f *agenttest.JobFleet) {
		f.MakeRebootable()
		f.RunWeb(int32(len(f.Hosts)))
		test(t, f)
	})
}

func awaitRequest(f *agenttest.JobFleet, h *agenttest.FleetHost) {
	f.T.Helper()
	f.Within(time.Minute, h.Config.Node.Name+" requests its reboot", func() bool { return h.Firmware().Requests() > 0 })
}

func powerOn(h *agenttest.FleetHost) {
	h.Firmware().Boot()
	h.Boot()
}

// expectReboots checks how many reboots each host has requested, and the marks that all running hosts show, as "1/rebooting 0 0".
func expectReboots(f *agenttest.JobFleet, want string) {
	f.T.Helper()
	for _, observer := range f.Up() {
		observer.Quiet()
		var hosts []string
		for _, h := range f.Hosts {
			text := fmt.Sprint(h.Firmware().Requests())
			if mark, ok := fleetinfo.RebootOf(observer.Loop.NodeObject(h.Config.Node.Name).Annotations); ok {
				text += map[bool]string{false: "/rebooting", true: "/overdue"}[mark.Overdue]
			}
			hosts = append(hosts, text)
		}
		if got := strings.Join(hosts, " "); got != want {
			f.T.Fatalf("%s: the reboots are %q, want %q; the Job is %s", observer.Config.Node.Name, got, want, observer.TaskSummary())
		}
	}
}

func TestRebootWaitsForEachHostAndItsDaemons(t *testing.T) {
	longtest.SkipIfShort(t)
	for _, doors := range []int{1, 3} {
		t.Run(fmt.Sprint(doors, " doors"), func(t *testing.T) {
			withMachines(t, doors, func(t *testing.T, f *agenttest.JobFleet) {
				f.Hosts[0].Apply(agenttest.RebootJob(job.RebootAlways))
				for i, h := range f.Hosts {
					inTurn := strings.Repeat("1 ", i) + "1/rebooting" + strings.Repeat(" 0", 2-i)
					awaitRequest(f, h)
					expectReboots(f, inTurn)
					for _, step := range []func(){
						func() { h.Kill(); h.Boot() }, // a restart of the agent is no reboot
						h.PowerOff,
						func() { h.Fake.SetHang("start", true); powerOn(h) },
					} {
						step()
						time.Sleep(20 * time.Second)
						expectReboots(f, inTurn)
						f.ExpectNoProblem(0)
					}
					h.Fake.SetHang("start", false)
					h.Kill()
					h.Boot()
				}
				f.ExpectJob(time.Minute, threeSucceeded)
				time.Sleep(10 * time.Second)
				expectReboots(f, "1 1 1")
			})
		})
	}
}

func TestRebootStopsForAHostThatDoesNotReturn(t *testing.T) {
	longtest.SkipIfShort(t)
	for _, doors := range []int{1, 2} { // the only door cannot fail the Job while it is away
		t.Run(fmt.Sprint(doors, " doors"), func(t *testing.T) {
			withMachines(t, doors, func(t *testing.T, f *agenttest.JobFleet) {
				lost, plain := f.Hosts[0], f.Hosts[2]
				lost.Apply(agenttest.RebootJob(job.RebootAlways))
				awaitRequest(f, lost)
				lost.PowerOff()
				time.Sleep(time.Minute)
				plain.Kill()
				plain.Boot()
				time.Sleep(50 * time.Second)
				expectReboots(f, "1/rebooting 0 0")
				time.Sleep(10 * time.Second)
				expectReboots(f, "1/overdue 0 0")
				if plain.PodReport().OK {
					t.Error("the overdue host is no problem")
				}
				time.Sleep(3 * time.Minute)
				expectReboots(f, "1/overdue 0 0")
				powerOn(lost)
				time.Sleep(time.Minute)
				expectReboots(f, "1 0 0")
				if got := plain.TaskSummary(); !strings.HasPrefix(got, reasons.Failed) {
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
			withMachinesOf(t, doors, 2-doors, func(t *testing.T, f *agenttest.JobFleet) {
				lost, second := f.Hosts[0], f.Hosts[1]
				lost.Apply(agenttest.RebootJob(job.RebootAlways))
				awaitRequest(f, lost)
				lost.PowerOff()
				f.Net.Partition([]string{"host-01"}, []string{"host-02"})
				time.Sleep(80 * time.Second)
				powerOn(lost)
				time.Sleep(time.Minute)
				if got := second.TaskSummary(); doors == 2 && !strings.HasPrefix(got, "Failed/HostLost") {
					t.Errorf("after the deadline, the Job is %s", got)
				}
				second.Kill()
				f.Net.Heal()
				second.Boot()
				time.Sleep(time.Minute)
				expectReboots(f, "1 0")
				f.ExpectJob(0, "Failed/HostLost: Succeeded Missed")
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
			withMachines(t, 1, func(t *testing.T, f *agenttest.JobFleet) {
				f.Hosts[1].Firmware().Set(c.second)
				f.Hosts[2].Firmware().Set(reboottest.State{Required: true})
				f.Hosts[0].Apply(agenttest.RebootJob(job.RebootIfRequired))
				time.Sleep(time.Minute)
				expectReboots(f, c.reboots)
				if got := f.Hosts[1].TaskReport().Hosts[1]; !strings.Contains(got.Message, c.messages) {
					t.Errorf("the second host is reported as %+v", got)
				}
			})
		})
	}
}

func TestRebootIsCanceledByADeletion(t *testing.T) {
	withMachines(t, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		door.Apply(agenttest.RebootJob(job.RebootAlways))
		f.Within(time.Minute, "the turn begins", func() bool { return fleetinfo.IsRebooting(door.OwnNode().Annotations) })
		f.DeleteTask()
		time.Sleep(time.Minute)
		expectReboots(f, "0 0 0")
	})
}

func TestAHostCannotHideBehindAReboot(t *testing.T) {
	withMachines(t, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door, liar := f.Hosts[0], f.Hosts[2]
		isHidden := func(uid types.UID) bool {
			agenttest.MustSucceed(t, liar.Do(func() error {
				liar.Loop.Node.Report.Reboot.Turn = nodes.RebootTurn{UID: uid, Job: "default/task", Since: time.Now(), Deadline: time.Now().Add(time.Hour)}
				liar.Loop.Hosts.SaveReport()
				return nil
			}))
			door.After(5 * time.Second)
			return fleetinfo.IsRebooting(door.Loop.NodeObject("host-03").Annotations)
		}
		if isHidden("invented") {
			t.Error("the mark needs no Job")
		}
		door.Apply(strings.Replace(agenttest.RebootJob(job.RebootAlways), "kind: Job", "kind: Job, spec: {suspend: true}", 1))
		door.After(5 * time.Second)
		if !isHidden(door.TaskJob().UID) {
			t.Fatal("the announcement has not arrived")
		}
		door.After(2 * time.Minute)
		if isHidden(""); isHidden(door.TaskJob().UID) {
			t.Error("a second announcement extends the deadline")
		}
	})
}

func TestRebootCountsAReapedHost(t *testing.T) {
	withMachines(t, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door, second := f.Hosts[0], f.Hosts[1]
		door.Kill()
		door.Config.Cluster.ReapAfter = time.Minute
		door.Boot()
		f.Within(time.Minute, "all are ready", f.AllReady)
		f.Hosts[2].Kill()
		f.Within(5*time.Minute, "the host is reaped", func() bool {
			return agenttest.InLoop(door.Host, func() bool { return door.Loop.Hosts.Roster["host-03"].Out })
		})
		door.Apply(strings.Replace(agenttest.RebootJob(job.RebootAlways), "kind: Job", "kind: Job, spec: {parallelism: 2}", 1))
		awaitRequest(f, door)
		time.Sleep(10 * time.Second)
		expectReboots(f, "1/rebooting 0 0")
		door.PowerOff()
		powerOn(door)
		awaitRequest(f, second)
		second.PowerOff()
		powerOn(second)
		f.ExpectJob(time.Minute, "Complete/HostsMissed: Succeeded Succeeded Missed")
	})
}

// A NoSchedule taint lets a daemon continue, but not start again.
func TestRebootKeepsTheDaemonsOfATaintedHost(t *testing.T) {
	longtest.SkipIfShort(t)
	taint := func(door *agenttest.FleetHost, name string) {
		node := door.Loop.NodeObject(name).DeepCopy()
		node.Spec.Taints = []corev1.Taint{{Key: "full", Effect: corev1.TaintEffectNoSchedule}}
		_, err := door.Write(cache.Write{Resource: nodes.Resource, Name: name, Object: node})
		agenttest.MustSucceed(door.T, err)
		door.After(time.Second)
	}
	tolerating := strings.Replace(agenttest.RebootJob(job.RebootAlways), "kind: Job", "kind: Job, spec: {template: {spec: {tolerations: [{operator: Exists}]}}}", 1)
	t.Run("before the Job", func(t *testing.T) {
		withMachines(t, 1, func(t *testing.T, f *agenttest.JobFleet) {
			taint(f.Hosts[0], "host-02")
			f.Hosts[0].Apply(tolerating)
			time.Sleep(time.Minute)
			expectReboots(f, "0 0 0")
			if got := f.Hosts[1].TaskReport().Hosts[1].Message; !strings.Contains(got, "default/web would not start again") {
				t.Errorf("the host reports %q", got)
			}
			if got := f.Hosts[0].TaskReport().Message; !strings.Contains(got, "remove the taint, or delete the pod") {
				t.Errorf("the door reports %q", got)
			}
		})
	})
	for required, want := range map[bool]string{false: threeSucceeded, true: "Failed/BackoffLimitExceeded: Succeeded Failed Missed"} {
		t.Run(fmt.Sprint("required is ", required), func(t *testing.T) {
			withMachines(t, 1, func(t *testing.T, f *agenttest.JobFleet) {
				taint(f.Hosts[0], "host-02")
				f.Hosts[1].Firmware().Set(reboottest.State{Required: required})
				f.Hosts[0].Apply(strings.Replace(tolerating, job.RebootAlways, job.RebootIfRequired, 1))
				f.ExpectJob(time.Minute, want)
				expectReboots(f, "0 0 0")
			})
		})
	}
	t.Run("after the request", func(t *testing.T) {
		withMachines(t, 1, func(t *testing.T, f *agenttest.JobFleet) {
			door := f.Hosts[0]
			door.Apply(tolerating)
			awaitRequest(f, door)
			taint(door, "host-01")
			door.PowerOff()
			powerOn(door)
			f.ExpectJob(3*time.Minute, "Failed/RebootFailed: Failed Missed Missed")
		})
	})
}

func TestRebootFinishesOnADoorThatCannotSync(t *testing.T) {
	withMachines(t, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		f.Hosts[1].Kill()
		f.Hosts[2].Kill()
		door.After(time.Minute)
		door.Apply(strings.Replace(agenttest.RebootJob(job.RebootAlways), "kind: Job", "kind: Job, spec: {parallelism: 3, ttlSecondsAfterFinished: 60}", 1))
		awaitRequest(f, door)
		door.PowerOff()
		powerOn(door)
		f.ExpectJob(time.Minute, "Complete/HostsMissed: Succeeded Missed Missed")
		f.ExpectJob(2*time.Minute, "no Job")
	})
}

func TestRebootOfADeletedJobHoldsBackTheNextJob(t *testing.T) {
	withMachines(t, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		door.Apply(agenttest.RebootJob(job.RebootAlways))
		awaitRequest(f, door)
		f.DeleteTask()
		door.Kill() // systemd still has the request
		door.Boot()
		door.After(2 * time.Minute)
		door.Apply(agenttest.RebootJob(job.RebootAlways))
		time.Sleep(30 * time.Second)
		expectReboots(f, "1 0 0")
		door.PowerOff()
		powerOn(door)
		f.Within(time.Minute, "the next Job begins", func() bool { return door.Firmware().Requests() == 2 })
	})
}

func TestRebootThatWasRejectedCanBeRepeated(t *testing.T) {
	withMachines(t, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		door.Firmware().Set(reboottest.State{RebootErr: errors.New("inhibited")})
		for range 2 {
			door.Apply(agenttest.RebootJob(job.RebootAlways))
			f.ExpectJob(time.Minute, "Failed/RebootFailed: Failed Missed Missed")
			f.DeleteTask()
		}
	})
}

func TestIsolatedDoorDoesNotFailACompleteJob(t *testing.T) {
	agenttest.WithJobs(t, 2, 1, func(t *testing.T, f *agenttest.JobFleet) {
		f.Hosts[0].Apply(agenttest.TaskOf(`picket.io/progress-deadline: "30"`, "activeDeadlineSeconds: 60", "nodeSelector: {kubernetes.io/hostname: host-03}"))
		f.AwaitTask(f.Hosts[2])
		f.Net.Partition([]string{"host-01"}, agenttest.NamesOf(f.Hosts[1:]))
		f.ExitTask(f.Hosts[2], 0)
		time.Sleep(2 * time.Minute)
		f.Net.Heal()
		time.Sleep(time.Minute)
		f.ExpectJob(0, "Complete/CompletionsReached: Succeeded")
	})
}
