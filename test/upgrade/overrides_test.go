//go:build upgrade

package upgrade

import (
	"fmt"
	"strings"
)

const withOverrides = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: NAME}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata:
      labels: {app: NAME}
      annotations:
        picket.io/overrides: '[{nodes: "!none", spec: {containers: [{name: main, env: [{name: A, value: b}]}]}}]'
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: main, image: busybox, command: [sh, -c, "trap 'exit 0' TERM; while true; do sleep 60 & wait $!; done"]}
`

// checkOverrides upgrades the first host of a fleet whose release has stored overrides and ignores them. No container restarts, picket
// status reports the DaemonSet, and the upgraded host rejects another such DaemonSet.
func (f *fleet) checkOverrides(to build) {
	f.T.Helper()
	one, two := f.Hosts[0], f.Hosts[1]
	f.apply(two, strings.ReplaceAll(withOverrides, "NAME", "stored"))
	f.Run(two, "", "rollout", "status", "daemonset/stored", "--timeout=60s")
	before := f.processes()
	f.install(one, to)
	f.Eventually("picket status does not report the overrides", func() error {
		if out, err := f.Try(one, "", "status", "-o", "json"); !strings.Contains(out, "UpgradeRequired") {
			return fmt.Errorf("%s (%v)", out, err)
		}
		return nil
	})
	f.Eventually("overrides are not rejected with the names of the older hosts", func() error {
		_, err := f.Try(one, strings.ReplaceAll(withOverrides, "NAME", "new"), "apply", "-f", "-")
		if !strings.Contains(fmt.Sprint(err), "install this release on "+two.Name+", "+f.Hosts[2].Name) {
			return fmt.Errorf("picket apply returns %v", err)
		}
		return nil
	})
	f.checkJobsAreRejected()
	f.Run(one, "", "rollout", "status", "daemonset/stored", "--timeout=60s")
	f.unchanged(before)
	f.remove(two, "stored")
}
