//go:build ansible

package ansible

import (
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
)

const publishedPort = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: exporter}
spec:
  selector: {matchLabels: {app: exporter}}
  template:
    metadata: {labels: {app: exporter}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: main, image: busybox, imagePullPolicy: Never, command: [sleep, 1d], ports: [{containerPort: 9100, hostPort: 9100}]}
`

// A host still runs the program that a pod has replaced, and has a VPN that its daemons do not mind. Such a fleet works, so it can be
// upgraded and can get new manifests.
func TestHostsThatOnlyNeedAWarning(t *testing.T) {
	besideOthers(t)
	if !labtest.OnController(t) {
		return
	}
	f := newFleet(t, 2)
	f.write("inventory.yml", `
picket:
  hosts: {host-01: {ansible_host: 10.0.0.1}, host-02: {ansible_host: 10.0.0.2}}
  vars:
    picket_package: ~/prod/picket_*.deb
    picket_pki_dir: ~/prod/pki
    picket_manifests: ~/prod/manifests
    picket_labels: {system: "{{ ansible_facts.system | default('unknown') }}"}`)
	f.write("prod/manifests/exporter.yaml", publishedPort)
	f.play("site", noSettling)

	host := f.machines[1]
	host.Run("systemd-run systemd-socket-activate --listen=9100 cat")
	host.Run("ip route add 10.0.0.0/24 dev host0 table 52 && ip route add default via " + labtest.ControllerAddress + " table 52")
	host.Run("ip rule add priority 5270 lookup 52")
	f.machines[0].Eventually("picket status | grep 9100 && picket status | grep 'table 52'")

	warnings := []string{`Warning: host-02 \(HostPortConflict\): .*9100`, `Warning: host-02 \(PodRouteDiverted\): .*ip rule add`}
	f.shell("rm -r facts")
	out := f.push("--extra-vars=picket_patience=10")
	f.matchOutput(out, warnings...)
	f.refuseOutput(out, "lack labels") // a push does not know the facts of a plain host
	f.next()
	f.matchOutput(f.play("upgrade", "--extra-vars", "picket_patience=30 picket_programs=~/next"), warnings...)
}
