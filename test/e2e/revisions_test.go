//go:build realhost

package e2e

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/e2e/daemontest"
)

// newProtectedFleet returns n hosts. The last is a plain host and the canary, and the others are doors.
func newProtectedFleet(t *testing.T, n int) *labtest.Fleet {
	t.Helper()
	f := newRealFleet(t, n, 0, lab.Options{NoDoor: daemontest.LastIsPlain(n)})
	daemontest.Protect(f.Fleet)
	return f.Fleet
}

// runDaemonCases runs cases at the same time, each with a daemon that has the name of the case. t.Parallel would run only one case for each
// processor.
func runDaemonCases(t *testing.T, f *labtest.Fleet, cases map[string]func(*daemontest.Daemon)) {
	t.Helper()
	var running sync.WaitGroup
	for name, test := range cases {
		d := daemontest.New(f, name)
		running.Go(func() { d.Subtest(t, test) })
	}
	running.Wait()
}

// A change of data or of a template gets a canary and the right verdict, however it arrives. A write that changes no data begins no update.
func TestRealRevisions(t *testing.T) {
	t.Parallel()
	runDaemonCases(t, newProtectedFleet(t, 3), map[string]func(*daemontest.Daemon){
		"same-data":          expectSameDataChangesNothing,
		"same-optional-data": expectSameOptionalDataChangesNothing,
		"bad-tls":            expectBadTLSSecretIsRolledBack,
		"labeled-tls":        expectLabelChangesNothing,
		"slow-stop":          expectSlowStopPasses,
		"refused-template":   expectRefusedTemplateKeepsItsCanary,
		"rolled-back":        expectOneAnswerAfterRollback,
	})
}

// expectSameDataChangesNothing deletes the Secret through one door, and creates it again through the other door.
func expectSameDataChangesNothing(d *daemontest.Daemon) {
	door, otherDoor := d.Hosts[0], d.Hosts[1]
	d.Deploy(door)
	deployed := d.AwaitState(door, "Complete")
	before := d.Observe(d.Hosts...)

	d.Run(door, "", "delete", "secret", d.SecretName)
	d.AwaitSecretGone(otherDoor)
	d.ExpectQuiet(before)

	d.Run(otherDoor, d.Secret(), "create", "-f", "-")
	expectNoUpdate(d, deployed, before)
}

func expectSameOptionalDataChangesNothing(d *daemontest.Daemon) {
	d.IsOptional = true
	expectSameDataChangesNothing(d)
}

func expectLabelChangesNothing(d *daemontest.Daemon) {
	door := d.Hosts[0]
	d.IssueCertificate(daemontest.Year)
	d.Deploy(door)
	deployed := d.AwaitState(door, "Complete")
	before := d.Observe(d.Hosts...)

	d.Run(door, "", "label", "secret", d.SecretName, "team=web")
	expectNoUpdate(d, deployed, before)
}

// expectNoUpdate checks that the containers and the revision are those from before a write.
func expectNoUpdate(d *daemontest.Daemon, deployed daemontest.Rollout, before map[string]daemontest.Observation) {
	d.T.Helper()
	d.ExpectQuiet(before)

	for _, door := range d.Hosts[:2] {
		d.Run(door, "", "rollout", "status", "ds/"+d.Name)
		rollout := d.AwaitState(door, "Complete")
		if rollout.Revision != deployed.Revision {
			d.T.Errorf("%s reports revision %d, want %d", door.Name, rollout.Revision, deployed.Revision)
		}
	}
	d.ExpectUnchanged(before)
}

func expectBadTLSSecretIsRolledBack(d *daemontest.Daemon) {
	door := d.Hosts[0]
	d.IssueCertificate(daemontest.Year)
	d.Deploy(door)

	d.IssueCertificate(daemontest.Year)
	d.Password = daemontest.Bad
	d.ExpectRollback(door, func() { d.ExpectExit(1, door, d.Secret(), "apply", "--wait", "-f", "-") })

	d.Password = "corrected"
	d.Deploy(door)
}

// expectSlowStopPasses updates a pod that needs longer to stop than the progress deadline, but stays within its grace period.
func expectSlowStopPasses(d *daemontest.Daemon) {
	door, canary := d.Hosts[0], daemontest.Canary(d.Fleet)
	d.NodeSelector = map[string]string{"kubernetes.io/hostname": canary.Name} // each further host would add its time to stop
	d.StartSeconds = 4
	d.StopSeconds = 35
	d.Run(door, d.Manifest(), "apply", "--wait", "-f", "-")

	d.Annotations["picket.io/progress-deadline"] = "30"
	d.Version = "2"
	d.Run(door, d.Manifest(), "apply", "--wait", "-f", "-")

	d.AwaitRunning(d.Payload, canary)
	d.AwaitState(door, "Complete")
}

// expectRefusedTemplateKeepsItsCanary tries to avoid the refusal of a failed template by deleting the DaemonSet first.
func expectRefusedTemplateKeepsItsCanary(d *daemontest.Daemon) {
	door, canary := d.Hosts[0], daemontest.Canary(d.Fleet)
	d.Deploy(door)
	d.Version = daemontest.Bad
	d.ExpectRollback(door, func() { d.ExpectExit(1, door, d.DaemonSet(), "apply", "--wait", "-f", "-") })
	d.ExpectExit(1, door, d.DaemonSet(), "apply", "-f", "-")
	earlier := len(d.Starts(canary))

	d.Run(door, "", "delete", "ds/"+d.Name)
	d.ExpectExit(1, door, d.DaemonSet(), "apply", "--wait", "-f", "-") // although the progress deadline is ten minutes
	time.Sleep(daemontest.QuietTime)                                   // further hosts would start the template now

	hosts := d.HostsThatStarted(d.Payload)
	if !slices.Equal(hosts, []string{canary.Name}) {
		d.T.Fatalf("the refused template has run on %v, want only %s", hosts, canary.Name)
	}
	if len(d.Starts(canary)) == earlier {
		d.T.Error("the canary has not tried the template of the new DaemonSet")
	}
}

// The backup of a complete update begins no update in a new fleet.
func TestRealRestoreOfACompleteUpdate(t *testing.T) {
	t.Parallel()
	lost := func(t *testing.T) *labtest.Fleet { return newProtectedFleet(t, 3) }
	rebuilt := func(t *testing.T) *labtest.Fleet { return newRealFleet(t, 1, 0, lab.Options{}).Fleet }

	daemontest.CheckRestore(t, lost, rebuilt)
}
