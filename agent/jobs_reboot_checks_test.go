package agent

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/host/reboot/reboottest"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/job"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// rebootWith completes the requested reboot of a host, whose machine then has a state.
func (f *jobFleet) rebootWith(h *fleetHost, s reboottest.State) {
	f.t.Helper()
	f.awaitRequest(h)
	h.powerOff()
	h.firmware().Set(s)
	h.powerOn()
}

// awaitHostMessage waits until the last host, which never reboots in these tests, shows a text for another host.
func (f *jobFleet) awaitHostMessage(limit time.Duration, h *fleetHost, text string) {
	f.t.Helper()
	f.within(limit, h.cfg.Node.Name+" reports: "+text, func() bool {
		return f.hosts[2].taskJob() != nil && slices.ContainsFunc(f.hosts[2].taskReport().Hosts, func(host job.Host) bool {
			return host.Node == h.cfg.Node.Name && strings.Contains(host.Message, text)
		})
	})
}

func (f *jobFleet) expectFailedAfter(requests string) {
	f.t.Helper()
	time.Sleep(5 * time.Minute)
	f.expectReboots(requests)
	if got := f.hosts[2].taskSummary(); !strings.HasPrefix(got, job.JobFailed) {
		f.t.Errorf("the Job is %s", got)
	}
}

func busyWith(what string) reboottest.State { return reboottest.State{System: job.System{Busy: what}} }

func failedUnits(units ...string) reboottest.State {
	return reboottest.State{System: job.System{Failed: units}}
}

func TestRebootWaitsForABusyHost(t *testing.T) {
	longtest.SkipIfShort(t)
	withMachines(t, 1, func(t *testing.T, f *jobFleet) {
		first, second := f.hosts[0], f.hosts[1]
		first.firmware().Set(busyWith("apt-get (process 7, which has locked /var/lib/dpkg/lock)"))
		second.firmware().Set(busyWith("backup"))
		first.apply(rebootJob(job.RebootAlways))
		f.awaitHostMessage(time.Minute, first, "the reboot is waiting for apt-get")
		time.Sleep(time.Minute)
		f.expectReboots("0 0 0")

		first.firmware().Set(reboottest.State{})
		f.awaitHostMessage(time.Minute, first, "the reboot was requested")
		first.firmware().Set(busyWith("dpkg")) // between the decision and the request
		f.awaitHostMessage(time.Minute, first, "the reboot is waiting for dpkg")
		time.Sleep(20 * time.Second)
		f.expectReboots("0/rebooting 0 0")

		first.firmware().Set(reboottest.State{})
		f.rebootWith(first, reboottest.State{})
		f.awaitHostMessage(5*time.Minute, second, "the progress deadline passed while it was waiting for backup")
		f.expectFailedAfter("1 0 0")
	})
}

func TestRebootStopsAtABrokenHost(t *testing.T) {
	longtest.SkipIfShort(t)
	crash := func(h *fleetHost) {
		h.fake.Exit(pod.ContainerID(h.ownPod().Status.ContainerStatuses[0].ContainerID), 1)
	}
	for name, c := range map[string]struct {
		booted reboottest.State
		later  func(*fleetHost) // every 15 seconds
		want   string
	}{
		"a unit fails at boot":     {booted: failedUnits("db.service", "old.service"), want: "a systemd unit has failed: db"},
		"a unit fails later":       {later: func(h *fleetHost) { h.firmware().Set(failedUnits("db.service")) }, want: "a systemd unit has failed: db"},
		"a unit keeps restarting":  {booted: reboottest.State{System: job.System{Restarting: []string{"db.service"}}}, want: "passed while it was waiting for db.service"},
		"the boot does not finish": {booted: reboottest.State{System: job.System{Booting: true}}, want: "passed while it was waiting for its boot to finish"},
		"a daemon crashes later":   {later: crash, want: "passed while it was waiting for default/web"},
		"the check fails":          {booted: reboottest.State{Commands: map[string]error{"caught-up": errors.New("lag 90s")}}, want: "progress deadline: lag 90s"},
	} {
		t.Run(name, func(t *testing.T) {
			withMachines(t, 1, func(t *testing.T, f *jobFleet) {
				h := f.hosts[0]
				h.firmware().Set(failedUnits("old.service"))
				h.apply(rebootJobWith(job.RebootAlways, "picket.io/reboot-after: caught-up"))
				f.rebootWith(h, c.booted)
				for range 12 {
					if time.Sleep(15 * time.Second); c.later != nil {
						c.later(h)
					}
				}
				f.awaitHostMessage(time.Minute, h, c.want)
				f.expectFailedAfter("1 0 0")
			})
		})
	}
}

func TestRebootRepeatsChecksAndStopsAfterARelapse(t *testing.T) {
	longtest.SkipIfShort(t)
	withMachines(t, 1, func(t *testing.T, f *jobFleet) {
		first, second := f.hosts[0], f.hosts[1]
		old := failedUnits("old.service")
		old.Commands = map[string]error{"drained": errors.New("3 sessions")}
		first.firmware().Set(old)
		first.apply(rebootJobWith(job.RebootAlways, "picket.io/reboot-before: drained"))
		f.awaitHostMessage(time.Minute, first, "waiting for its check to succeed: 3 sessions")
		f.expectReboots("0 0 0")

		first.firmware().Set(failedUnits("old.service"))
		f.rebootWith(first, failedUnits("old.service"))
		f.awaitHostMessage(time.Minute, first, "must stay healthy until")
		time.Sleep(job.DefaultSettle - 5*time.Second)
		f.expectReboots("1/rebooting 0 0")

		f.rebootWith(second, reboottest.State{})
		first.firmware().Set(failedUnits("db.service", "old.service"))
		f.awaitHostMessage(time.Minute, first, "has failed after the host's turn: db")
		f.expectFailedAfter("1 1 0")
	})
}

func TestOnlyAUnitThatStaysFailedStopsTheReboots(t *testing.T) {
	longtest.SkipIfShort(t)
	for _, recovers := range []bool{true, false} {
		withMachines(t, 1, func(t *testing.T, f *jobFleet) {
			first, second := f.hosts[0], f.hosts[1]
			probe := failedUnits("probe.service")
			probe.System.Transient = probe.System.Failed
			first.apply(rebootJob(job.RebootAlways))
			f.rebootWith(first, failedUnits("sync.service"))
			f.awaitHostMessage(time.Minute, first, "waiting for sync.service")
			time.Sleep(30 * time.Second)
			first.firmware().Set(reboottest.State{})

			f.rebootWith(second, reboottest.State{})
			first.firmware().Set(probe)
			if !recovers {
				f.awaitHostMessage(2*time.Minute, first, "has failed after the host's turn: probe")
				return
			}
			time.Sleep(40 * time.Second)
			first.firmware().Set(reboottest.State{})
			f.rebootWith(f.hosts[2], reboottest.State{})
		})
	}
}

// A host of an earlier release would reboot without the checks.
func TestRebootChecksNeedAFinishedUpgrade(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		h := f.hosts[0]
		h.loop.Fleet.RaiseLevel(7)
		expectErrorText(t, h.tryApply(rebootJobWith(job.RebootAlways, "picket.io/reboot-before: drained")), "picket.io/reboot-before cannot be used")
		h.apply(rebootJobWith(job.RebootAlways, "note: none"))
	})
}
