//go:build upgrade

package upgrade

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/test/e2e/daemontest"
)

// The functions of this file run while the first door has this source, and the second door has the last release.

func changePasswordThroughEachDoor(d *daemontest.Daemon) {
	newDoor, oldDoor := d.Hosts[0], d.Hosts[1]
	for _, door := range []*lab.Host{oldDoor, newDoor} {
		d.Password += "+"
		d.Run(door, d.Secret(), "apply", "--wait", "-f", "-")
		awaitComplete(d)
	}
}

// recreateSecretThroughNewDoor deletes and creates the Secret twice: with the same password, and with another password.
func recreateSecretThroughNewDoor(d *daemontest.Daemon) {
	newDoor, oldDoor := d.Hosts[0], d.Hosts[1]
	for _, password := range []string{d.Password, d.Password + "+"} {
		d.Run(newDoor, "", "delete", "secret", d.SecretName)
		d.AwaitSecretGone(oldDoor)

		d.Password = password
		d.Run(newDoor, d.Secret(), "create", "-f", "-")
		time.Sleep(daemontest.QuietTime) // the same password may begin an update now
		awaitComplete(d)
	}
}

// checkMixedFleet halts the update of a further DaemonSet, and checks that the doors then leave all DaemonSets alone.
func (f *fleet) checkMixedFleet(t *testing.T, name string) {
	t.Helper()
	daemontest.New(f.Fleet, name).Subtest(t, expectBadTLSSecretHalts)
	f.awaitSameStoredDaemonSets()
	f.remove(f.Hosts[0], name)
}

// expectBadTLSSecretHalts breaks a Secret that the last release does not keep in revisions. The earlier template would not help.
func expectBadTLSSecretHalts(d *daemontest.Daemon) {
	newDoor := d.Hosts[0]
	deployWithCertificate(d)
	d.Version = "2"
	d.Deploy(newDoor)
	deployed := d.AwaitState(newDoor, "Complete")

	d.IssueCertificate(daemontest.Year)
	d.Password = daemontest.Bad
	d.ExpectExit(1, newDoor, d.Secret(), "apply", "--wait", "-f", "-")
	time.Sleep(daemontest.QuietTime) // a wrong rollback would begin now

	for _, door := range d.Hosts[:2] {
		halted := d.AwaitState(door, "Blocked")
		version := d.Run(door, "", "get", "ds", d.Name, "-o", `jsonpath={.spec.template.spec.containers[0].env[?(@.name=="VERSION")].value}`)
		if version != d.Version || halted.Revision != deployed.Revision {
			d.T.Errorf("%s has version %s in revision %d, want %s in revision %d", door.Name, version, halted.Revision, d.Version, deployed.Revision)
		}
	}

	hosts := d.HostsThatStarted(d.Payload)
	if len(hosts) != 1 {
		d.T.Errorf("containers have started with the bad Secret on %v, want only the canary", hosts)
	}
}

// awaitSameStoredDaemonSets waits until both doors store the same DaemonSets, and have written none for daemontest.QuietTime. That never
// happens if two doors keep correcting each other.
func (f *fleet) awaitSameStoredDaemonSets() {
	f.T.Helper()
	f.Eventually("the stored DaemonSets keep changing", func() error {
		before := f.storedDaemonSets(f.Hosts[0])
		time.Sleep(daemontest.QuietTime)

		for _, door := range f.Hosts[:2] {
			found := differences(door.Name, before, f.storedDaemonSets(door))
			if len(found) > 0 {
				return errors.New(strings.Join(found, "\n"))
			}
		}
		return nil
	})
}

// storedDaemonSets returns the DaemonSets of a door by their keys. It reads a backup, which has no status and shows every write.
func (f *fleet) storedDaemonSets(door *lab.Host) map[string]any {
	f.T.Helper()
	var backup struct {
		Objects []map[string]any `json:"objects"`
	}
	out := f.Run(door, "", "backup", "-", "--without-secrets")
	f.Must(json.Unmarshal([]byte(out), &backup))

	stored := map[string]any{}
	for _, object := range backup.Objects {
		key := fmt.Sprint(object["key"])
		if strings.HasPrefix(key, "DaemonSet/") {
			delete(object, "unfinished") // it is not stored
			stored[key] = object
		}
	}
	if len(stored) == 0 {
		f.T.Fatalf("the backup of %s has no DaemonSet", door.Name)
	}
	return stored
}
