package daemontest

import (
	"os"
	"path/filepath"
	"testing"

	"filippo.io/age"

	"github.com/picketd/picket/scripts/lab/labtest"
)

// CheckRestore completes an update of a template and a password, takes a backup, and restores it on the first door of a new fleet. That door
// must start only the version of the backup, and finish although the soak time is an hour.
//
// lost returns a protected fleet with LastIsPlain, and rebuilt returns a fleet of one host. The first fleet ends before the second begins.
func CheckRestore(t *testing.T, lost, rebuilt func(*testing.T) *labtest.Fleet) {
	t.Helper()
	dir := t.TempDir()
	backup := filepath.Join(dir, "fleet.backup")
	keyFile := filepath.Join(dir, "backup.key")
	out := t.TempDir() // the template has this path, so it must outlast the first fleet

	var d *Daemon
	hasBackup := t.Run("backup", func(t *testing.T) {
		d = New(lost(t), "restored")
		d.dir = out
		door := d.Hosts[0]
		d.Deploy(door)

		d.Payload = Payload{Version: "2", Password: "second"}
		d.Annotations["picket.io/wave-soak"] = "1h"
		d.Run(door, d.Manifest(), "apply", "-f", "-")
		d.AwaitRunning(d.Payload, Canary(d.Fleet))
		d.Run(door, "", "rollout", "promote", "ds/"+d.Name, "--all", "--yes")
		d.AwaitRunning(d.Payload, d.Hosts...)
		d.AwaitState(door, "Complete")

		// No write follows the update, because a write could record its outcome.
		d.Run(door, "", "backup", backup, "--recipient="+d.writeKey(keyFile))
	})
	if !hasBackup {
		return
	}

	d.Fleet = rebuilt(t)
	d.Timeout = stepTimeout
	door := d.Hosts[0]
	earlier := len(d.Starts(door)) // on the lost host of the same name

	d.Run(door, "", "restore", backup, "--identity="+keyFile)
	d.Until("a container starts", func() bool { return len(d.Starts(door)) > earlier })
	first := d.Starts(door)[earlier]
	if first.Payload != d.Payload {
		rollout, err := d.Why(door)
		t.Fatalf("the door has started %v, but the backup has %v; why reports %+v (%v)", first.Payload, d.Payload, rollout, err)
	}

	d.AwaitRunning(d.Payload, door)
	running := d.Observe(door)
	d.Run(door, "", "rollout", "status", "ds/"+d.Name)
	d.AwaitState(door, "Complete")
	d.ExpectQuiet(running)
}

// writeKey writes a new private key for backups, and returns its public key.
func (d *Daemon) writeKey(path string) string {
	d.T.Helper()
	identity, err := age.GenerateX25519Identity() //nolint:staticcheck // all releases accept such a key
	d.Must(err)

	d.Must(os.WriteFile(path, []byte(identity.String()+"\n"), 0o600))
	return identity.Recipient().String()
}
