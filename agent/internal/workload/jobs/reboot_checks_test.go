package jobs_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/host/reboot/reboottest"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// rebootWith completes the requested reboot of a host, whose machine then has a state.
func rebootWith(f *agenttest.JobFleet, h *agenttest.FleetHost, s reboottest.State) {
	f.T.Helper()
	awaitRequest(f, h)
	h.PowerOff()
	h.Firmware().Set(s)
	powerOn(h)
}

// awaitHostMessage waits until the last host, which never reboots in these tests, shows a text for another host.
func awaitHostMessage(f *agenttest.JobFleet, limit time.Duration, h *agenttest.FleetHost, text string) {
	f.T.Helper()
	f.Within(limit, h.Config.Node.Name+" reports: "+text, func() bool {
		return f.Hosts[2].TaskJob() != nil && slices.ContainsFunc(f.Hosts[2].TaskReport().Hosts, func(host job.Host) bool {
			return host.Node == h.Config.Node.Name && strings.Contains(host.Message, text)
		})
	})
}

func expectFailedAfter(f *agenttest.JobFleet, requests string) {
	f.T.Helper()
	time.Sleep(5 * time.Minute)
	expectReboots(f, requests)
	if got := f.Hosts[2].TaskSummary(); !strings.HasPrefix(got, reasons.Failed) {
		f.T.Errorf("the Job is %s", got)
	}
}

func busyWith(what string) reboottest.State { return reboottest.State{System: job.System{Busy: what}} }

func failedUnits(units ...string) reboottest.State {
	return reboottest.State{System: job.System{Failed: units}}
}

func TestRebootWaitsForABusyHost(t *testing.T) {
	longtest.SkipIfShort(t)
	withMachines(t, 1, func(t *testing.T, f *agenttest.JobFleet) {
		first, second := f.Hosts[0], f.Hosts[1]
		first.Firmware().Set(busyWith("apt-get (process 7, which has locked /var/lib/dpkg/lock)"))
		second.Firmware().Set(busyWith("backup"))
		first.Apply(agenttest.RebootJob(job.RebootAlways))
		awaitHostMessage(f, time.Minute, first, "the reboot is waiting for apt-get")
		time.Sleep(time.Minute)
		expectReboots(f, "0 0 0")

		first.Firmware().Set(reboottest.State{})
		awaitHostMessage(f, time.Minute, first, "the reboot was requested")
		first.Firmware().Set(busyWith("dpkg")) // between the decision and the request
		awaitHostMessage(f, time.Minute, first, "the reboot is waiting for dpkg")
		time.Sleep(20 * time.Second)
		expectReboots(f, "0/rebooting 0 0")

		first.Firmware().Set(reboottest.State{})
		rebootWith(f, first, reboottest.State{})
		awaitHostMessage(f, 5*time.Minute, second, "the progress deadline passed while it was waiting for backup")
		expectFailedAfter(f, "1 0 0")
	})
}

func TestRebootStopsAtABrokenHost(t *testing.T) {
	longtest.SkipIfShort(t)
	crash := func(h *agenttest.FleetHost) {
		h.Fake.Exit(pod.ContainerID(h.OwnPod().Status.ContainerStatuses[0].ContainerID), 1)
	}
	for name, c := range map[string]struct {
		booted reboottest.State
		later  func(*agenttest.FleetHost) // every 15 seconds
		want   string
	}{
		"a unit fails at boot":     {booted: failedUnits("db.service", "old.service"), want: "a systemd unit has failed: db"},
		"a unit fails later":       {later: func(h *agenttest.FleetHost) { h.Firmware().Set(failedUnits("db.service")) }, want: "a systemd unit has failed: db"},
		"a unit keeps restarting":  {booted: reboottest.State{System: job.System{Restarting: []string{"db.service"}}}, want: "passed while it was waiting for db.service"},
		"the boot does not finish": {booted: reboottest.State{System: job.System{Booting: true}}, want: "passed while it was waiting for its boot to finish"},
		"a daemon crashes later":   {later: crash, want: "passed while it was waiting for default/web"},
		"the check fails":          {booted: reboottest.State{Commands: map[string]error{"caught-up": errors.New("lag 90s")}}, want: "progress deadline: lag 90s"},
	} {
		t.Run(name, func(t *testing.T) {
			withMachines(t, 1, func(t *testing.T, f *agenttest.JobFleet) {
				h := f.Hosts[0]
				h.Firmware().Set(failedUnits("old.service"))
				h.Apply(agenttest.RebootJobWith(job.RebootAlways, "picket.io/reboot-after: caught-up"))
				rebootWith(f, h, c.booted)
				for range 12 {
					if time.Sleep(15 * time.Second); c.later != nil {
						c.later(h)
					}
				}
				awaitHostMessage(f, time.Minute, h, c.want)
				expectFailedAfter(f, "1 0 0")
			})
		})
	}
}

func TestRebootRepeatsChecksAndStopsAfterARelapse(t *testing.T) {
	longtest.SkipIfShort(t)
	withMachines(t, 1, func(t *testing.T, f *agenttest.JobFleet) {
		first, second := f.Hosts[0], f.Hosts[1]
		old := failedUnits("old.service")
		old.Commands = map[string]error{"drained": errors.New("3 sessions")}
		first.Firmware().Set(old)
		first.Apply(agenttest.RebootJobWith(job.RebootAlways, "picket.io/reboot-before: drained"))
		awaitHostMessage(f, time.Minute, first, "waiting for its check to succeed: 3 sessions")
		expectReboots(f, "0 0 0")

		first.Firmware().Set(failedUnits("old.service"))
		rebootWith(f, first, failedUnits("old.service"))
		awaitHostMessage(f, time.Minute, first, "must stay healthy until")
		time.Sleep(job.DefaultSettle - 5*time.Second)
		expectReboots(f, "1/rebooting 0 0")

		rebootWith(f, second, reboottest.State{})
		first.Firmware().Set(failedUnits("db.service", "old.service"))
		awaitHostMessage(f, time.Minute, first, "has failed after the host's turn: db")
		expectFailedAfter(f, "1 1 0")
	})
}

func TestOnlyAUnitThatStaysFailedStopsTheReboots(t *testing.T) {
	longtest.SkipIfShort(t)
	for _, recovers := range []bool{true, false} {
		withMachines(t, 1, func(t *testing.T, f *agenttest.JobFleet) {
			first, second := f.Hosts[0], f.Hosts[1]
			probe := failedUnits("probe.service")
			probe.System.Transient = probe.System.Failed
			first.Apply(agenttest.RebootJob(job.RebootAlways))
			rebootWith(f, first, failedUnits("sync.service"))
			awaitHostMessage(f, time.Minute, first, "waiting for sync.service")
			time.Sleep(30 * time.Second)
			first.Firmware().Set(reboottest.State{})

			rebootWith(f, second, reboottest.State{})
			first.Firmware().Set(probe)
			if !recovers {
				awaitHostMessage(f, 2*time.Minute, first, "has failed after the host's turn: probe")
				return
			}
			time.Sleep(40 * time.Second)
			first.Firmware().Set(reboottest.State{})
			rebootWith(f, f.Hosts[2], reboottest.State{})
		})
	}
}
