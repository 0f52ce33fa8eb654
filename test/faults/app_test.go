//go:build realhost

package faults

import (
	"cmp"
	"fmt"
	"path/filepath"
	"time"

	"github.com/picketd/picket/scripts/lab"
)

// app is a DaemonSet that runs on the affected host alone. Its container sees the file that breakApp creates as /flags/broken.
type app struct {
	image  string // default: busybox
	script string // default: idle
	// container and pod are further fields, and volume is the source of a further volume, in YAML's flow style.
	container, pod, volume string
}

const (
	idle        = "sleep 1d & wait"
	untilBroken = "until [ -e /flags/broken ]; do sleep 1; done; "
	neverReady  = "readinessProbe: {exec: {command: [test, -e, /none]}}"
	// listPods needs installClient.
	listPods = "while sleep 2; do PICKET_KUBECONFIG=/flags/kubeconfig /flags/picket get --raw /api/v1/pods >/dev/null; done"
)

func (a app) apply(f *fleet) {
	f.apply(fmt.Sprintf(`
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: app}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec: {
      nodeSelector: {kubernetes.io/hostname: $HOST},
      terminationGracePeriodSeconds: 1,
      volumes: [{name: flags, hostPath: {path: $DIR/flags, type: DirectoryOrCreate}}, {name: more, %s}],
      containers: [{
        name: app, image: %q, imagePullPolicy: IfNotPresent, command: [sh, -c, %q],
        volumeMounts: [{name: flags, mountPath: /flags}, {name: more, mountPath: /more}], %s}],
      %s}
`, cmp.Or(a.volume, "emptyDir: {}"), cmp.Or(a.image, "busybox"), "trap 'exit 0' TERM; "+cmp.Or(a.script, idle), a.container, a.pod))
}

// run applies the DaemonSet and waits until its pod is available.
func (a app) run(f *fleet) {
	a.apply(f)
	f.Run(f.Hosts[0], "", "rollout", "status", "ds/app")
}

var (
	breakApp = write("flags/broken", "")
	// restartApp ends the back-off, which may be longer than the time that a recovery may take.
	restartApp = picket("rollout", "restart", "ds/app")
)

// closeWindow gives the app a maintenance window that opens in three days.
func closeWindow(f *fleet) {
	picket("annotate", "ds/app", "picket.io/window="+time.Now().UTC().Add(72*time.Hour).Format("Monday")+" 00:00-24:00 UTC")(f)
}

// installClient gives the app the program /flags/picket, and a kubeconfig with its token.
func installClient(f *fleet) {
	dir, err := lab.Programs()
	f.Must(err)
	f.Must(f.affected.Run("install", "-D", filepath.Join(dir, "picket"), f.path("flags/picket")))
	const mounted = "/var/run/secrets/kubernetes.io/serviceaccount"
	write("flags/kubeconfig", `{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: c}}],
  clusters: [{name: c, cluster: {server: "https://kubernetes.default.svc", certificate-authority: `+mounted+`/ca.crt}}],
  users: [{name: c, user: {tokenFile: `+mounted+`/token}}]}`)(f)
}

// grantView lets the app read pods.
func grantView(f *fleet) {
	f.apply(`
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: app}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, name: default, namespace: default}]
`)
}

// barePod creates the pod bare on the affected host, and waits until it is in a phase. container has fields in YAML's flow style.
func barePod(container, phase string) step {
	return func(f *fleet) {
		f.apply(fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: bare}
spec:
  nodeName: $HOST
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers: [{name: bare, image: busybox, imagePullPolicy: IfNotPresent, %s}]
`, container))
		f.awaitOutput(f.witness, phase, "get", "pod", "bare", "-o", "jsonpath={.status.phase}")
	}
}
