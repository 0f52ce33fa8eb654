//go:build upgrade

package upgrade

const withOverrides = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: stored}
spec:
  selector: {matchLabels: {app: stored}}
  template:
    metadata:
      labels: {app: stored}
      annotations:
        picket.io/overrides: '[{nodes: "!none", spec: {containers: [{name: main, env: [{name: A, value: b}]}]}}]'
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: main, image: busybox, command: [sh, -c, "trap 'exit 0' TERM; while true; do sleep 60 & wait $!; done"]}
`

// storeIgnoredOverrides gives a release that ignores overrides a DaemonSet that has some. The upgrade must not restart its containers.
func (f *fleet) storeIgnoredOverrides() {
	f.T.Helper()
	f.apply(f.Hosts[1], withOverrides)
	f.Run(f.Hosts[1], "", "rollout", "status", "daemonset/stored", "--timeout=60s")
}
