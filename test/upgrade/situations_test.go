//go:build upgrade

package upgrade

import (
	"time"

	"github.com/picketd/picket/test/e2e/daemontest"
)

// situation is a state in which an upgrade can find a DaemonSet.
type situation struct {
	name string
	// prepare runs while all hosts have the last release.
	prepare func(*daemontest.Daemon)
	// whileMixed, if it is set, runs while the first door has this source and the second door has the last release.
	whileMixed func(*daemontest.Daemon)
	// afterwards, if it is set, runs when the upgrade has raised the fleet level.
	afterwards func(*daemontest.Daemon)
}

var situations = []situation{
	{name: "opaque", prepare: deployAtRest},
	{name: "tls", prepare: deployWithCertificate, afterwards: expectBadTLSSecretIsRolledBack},
	{name: "unprotected", prepare: deployUnprotected},
	{name: "soaking", prepare: beginLongSoak},
	{name: "held", prepare: holdNewVersion, afterwards: promote},
	{name: "held-tls", prepare: holdNewCertificate, afterwards: promote},
	{name: "rolled-back", prepare: rollBackBadPassword},
	{name: "deleted", prepare: deleteSecret, afterwards: createSecretAgain},
	{name: "changed", prepare: deployAtRest, whileMixed: changePasswordThroughEachDoor},
	{name: "recreated", prepare: deployAtRest, whileMixed: recreateSecretThroughNewDoor},
}

const (
	soakAnnotation = "picket.io/wave-soak"
	holdFirstWave  = "Hold, 2s"
)

func deployAtRest(d *daemontest.Daemon) { d.Deploy(d.Hosts[0]) }

func deployWithCertificate(d *daemontest.Daemon) {
	d.IssueCertificate(daemontest.Year)
	deployAtRest(d)
}

// deployUnprotected also changes the Secret once, so that the pods have other contents than the first pods of their template.
func deployUnprotected(d *daemontest.Daemon) {
	d.Annotations["picket.io/protect"] = "false"
	d.Annotations["picket.io/restart-on-config"] = "true"
	deployAtRest(d)

	d.Password = "second"
	deployAtRest(d)
}

func beginLongSoak(d *daemontest.Daemon) {
	deployAtRest(d)

	d.Annotations[soakAnnotation] = "1h"
	d.Payload = daemontest.Payload{Version: "2", Password: "second"}
	updateCanary(d, "Progressing")
}

func holdNewVersion(d *daemontest.Daemon) {
	deployAtRest(d)

	d.Annotations[soakAnnotation] = holdFirstWave
	d.Payload = daemontest.Payload{Version: "2", Password: "second"}
	updateCanary(d, "Held")
}

func holdNewCertificate(d *daemontest.Daemon) {
	deployWithCertificate(d)
	d.Annotations[soakAnnotation] = holdFirstWave
	deployAtRest(d)

	d.IssueCertificate(daemontest.Year)
	d.Password = "second"
	updateCanary(d, "Held")
}

// updateCanary applies the manifest, and waits until the canary runs it and the update has a state.
func updateCanary(d *daemontest.Daemon, state string) {
	d.T.Helper()
	door := d.Hosts[0]
	d.Run(door, d.Manifest(), "apply", "-f", "-")
	d.AwaitRunning(d.Payload, daemontest.Canary(d.Fleet))
	d.AwaitState(door, state)

	time.Sleep(daemontest.QuietTime) // a Secret that is not part of the revision changes the files of the other hosts meanwhile
}

func rollBackBadPassword(d *daemontest.Daemon) {
	deployAtRest(d)
	applyBadPassword(d)
}

func applyBadPassword(d *daemontest.Daemon) {
	door := d.Hosts[0]
	d.Password = daemontest.Bad
	d.ExpectRollback(door, func() { d.ExpectExit(1, door, d.Secret(), "apply", "--wait", "-f", "-") })
}

func deleteSecret(d *daemontest.Daemon) {
	deployAtRest(d)
	d.Run(d.Hosts[0], "", "delete", "secret", d.SecretName)
	d.AwaitSecretGone(d.Hosts[1])
}

func promote(d *daemontest.Daemon) {
	d.Run(d.Hosts[0], "", "rollout", "promote", "ds/"+d.Name)
	awaitComplete(d)
}

func createSecretAgain(d *daemontest.Daemon) {
	d.Password = "second"
	d.Run(d.Hosts[0], d.Secret(), "create", "-f", "-")
	awaitComplete(d)
}

func expectBadTLSSecretIsRolledBack(d *daemontest.Daemon) {
	d.IssueCertificate(daemontest.Year)
	applyBadPassword(d)
}

// awaitComplete waits until all hosts run the daemon's payload, and both doors report that as a success.
func awaitComplete(d *daemontest.Daemon) {
	d.T.Helper()
	d.AwaitRunning(d.Payload, d.Hosts...)
	for _, door := range d.Hosts[:2] {
		d.AwaitState(door, "Complete")
		d.Run(door, "", "rollout", "status", "ds/"+d.Name)
	}
}
