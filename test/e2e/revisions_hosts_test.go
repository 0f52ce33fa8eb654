//go:build realhost

package e2e

import (
	"sync"
	"testing"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/e2e/daemontest"
)

// A wrong password that comes by `delete` and `create` is rolled back, and a host that reboots afterwards does not get it.
func TestRealWrongPasswordByDeleteAndCreate(t *testing.T) {
	t.Parallel()
	d := daemontest.New(newProtectedFleet(t, 3), "recreated")
	door, otherDoor := d.Hosts[0], d.Hosts[1]
	d.Deploy(door)
	good := d.Payload

	d.Password = daemontest.Bad
	d.ExpectRollback(door, func() {
		d.Run(door, "", "delete", "secret", d.SecretName)
		d.Run(door, d.Secret(), "create", "-f", "-")
	})

	for _, h := range []*lab.Host{otherDoor, daemontest.Canary(d.Fleet)} {
		earlier := len(d.Starts(h))
		d.Must(h.Crash())
		d.Boot(h)
		d.AwaitRunning(good, h)

		first := d.Starts(h)[earlier]
		if first.Payload != good {
			t.Errorf("after its reboot, %s has started %v", h.Name, first.Payload)
		}
	}

	d.Password = "corrected"
	d.Deploy(door)
}

// The host that would be the canary loses power just before a change. The change waits for the next canary, and while the host is off, all
// commands report finished updates as complete.
func TestRealCanaryLosesPower(t *testing.T) {
	t.Parallel()
	f := newProtectedFleet(t, 3)
	door, off := f.Hosts[0], daemontest.Canary(f)
	changed := daemontest.New(f, "next-canary")
	untouched := daemontest.New(f, "untouched")
	recorded := daemontest.New(f, "history")
	for _, d := range []*daemontest.Daemon{changed, untouched, recorded} {
		d.Deploy(door)
	}

	f.Must(off.Crash())
	changed.Subtest(t, func(d *daemontest.Daemon) {
		d.Version = "2"
		d.ExpectExit(0, door, d.DaemonSet(), "apply", "--wait", "-f", "-")
		d.AwaitRunning(d.Payload, d.Hosts[:2]...)
	})

	for _, h := range f.Hosts[:2] {
		awaitUnreachable(f, h, off)
	}
	var running sync.WaitGroup
	running.Go(func() { untouched.Subtest(t, expectCompleteWithHostOff) })
	running.Go(func() { recorded.Subtest(t, expectHistoryKeepsComplete) })
	running.Wait()

	t.Run("second host off", func(t *testing.T) {
		f := f.For(t)
		f.Must(f.Hosts[1].Crash())
		awaitUnreachable(f, door, f.Hosts[1])
		recorded.Subtest(t, expectHistoryKeepsCompleteAlone)
	})

	f.Boot(f.Hosts[1:]...)
	changed.AwaitRunning(changed.Payload, f.Hosts...)
}

// The only other host goes off just before a change, and the door knows that. The missing contact is not the fault of the change.
func TestRealOnlyOtherHostIsOff(t *testing.T) {
	t.Parallel()
	d := daemontest.New(newProtectedFleet(t, 2), "alone")
	door, off := d.Hosts[0], d.Hosts[1]
	d.Annotations["picket.io/progress-deadline"] = "60" // also how long a canary keeps its pod without contact
	d.Deploy(door)

	d.Must(off.Crash())
	awaitUnreachable(d.Fleet, door, off)
	d.Version = "2"
	d.ExpectExit(0, door, d.DaemonSet(), "apply", "--wait", "-f", "-")
	passed := d.Observe(door)

	d.Boot(off)
	d.ExpectExit(0, door, "", "rollout", "status", "ds/"+d.Name)
	d.Deploy(door) // the same manifest is not refused
	d.ExpectUnchanged(passed)
}

// awaitUnreachable waits until a door knows that a host is off.
func awaitUnreachable(f *labtest.Fleet, door, off *lab.Host) {
	f.T.Helper()
	f.Run(door, "", "wait", "node/"+off.Name, "--for=condition=Ready=Unknown", "--timeout="+f.Timeout.String())
}
