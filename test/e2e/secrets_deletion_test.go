//go:build realhost

package e2e

import (
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/test/e2e/daemontest"
)

// A deleted Secret stays with its pods for ten minutes, unless --now withdraws it.
func TestRealDeletedSecret(t *testing.T) {
	t.Parallel()
	runDaemonCases(t, newProtectedFleet(t, 3), map[string]func(*daemontest.Daemon){
		"warning":         expectWarningAboutCopies,
		"copy":            expectNewPodsGetTheCopy,
		"withdrawn":       expectWithdrawal,
		"withdrawn-later": expectWithdrawalAfterDeletion,
	})
}

func expectWarningAboutCopies(d *daemontest.Daemon) {
	door := d.Hosts[0]
	var readers []*daemontest.Daemon
	for _, name := range []string{"first-reader", "second-reader"} {
		reader := daemontest.New(d.Fleet, name)
		reader.SecretName = "shared"
		reader.Deploy(door)
		readers = append(readers, reader)
	}

	result := d.Picket(door, "", "delete", "secret", "shared")
	if result.Code != 0 {
		d.T.Fatalf("the deletion has failed with %s", result)
	}
	for _, want := range []string{readers[0].Name, readers[1].Name, "--now"} {
		if !strings.Contains(result.Stderr, want) {
			d.T.Errorf("the warning %q does not contain %q", result.Stderr, want)
		}
	}
}

func expectNewPodsGetTheCopy(d *daemontest.Daemon) {
	door := d.Hosts[0]
	d.Deploy(door)
	before := d.Observe(d.Hosts...)

	d.Run(door, "", "delete", "secret", d.SecretName)
	d.ExpectQuiet(before)

	for _, h := range d.Hosts {
		d.DeletePod(door, h)
		d.Until("a new container starts on "+h.Name, func() bool { return len(d.Starts(h)) > len(before[h.Name].Starts) })
		d.AwaitRunning(d.Payload, h)
	}
}

func expectWithdrawal(d *daemontest.Daemon) {
	d.Deploy(d.Hosts[0])
	withdrawSecret(d)
}

func expectWithdrawalAfterDeletion(d *daemontest.Daemon) {
	door := d.Hosts[0]
	d.Deploy(door)
	d.Run(door, "", "delete", "secret", d.SecretName)
	withdrawSecret(d)
}

// withdrawSecret checks that running pods keep the Secret, and that new pods wait until it exists again.
func withdrawSecret(d *daemontest.Daemon) {
	door := d.Hosts[0]
	before := d.Observe(d.Hosts...)
	d.Run(door, "", "delete", "secret", d.SecretName, "--now")
	d.ExpectQuiet(before)

	for _, h := range []*lab.Host{d.Hosts[1], daemontest.Canary(d.Fleet)} {
		d.DeletePod(door, h)
		before[h.Name] = daemontest.Observation{Starts: before[h.Name].Starts} // nothing runs, and nothing starts
	}
	d.ExpectQuiet(before)

	d.Run(door, d.Secret(), "create", "-f", "-")
	d.AwaitRunning(d.Payload, d.Hosts...)
	d.AwaitState(door, "Complete")
}
