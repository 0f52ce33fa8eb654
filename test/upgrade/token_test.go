//go:build upgrade

package upgrade

import "fmt"

// clientManifest is a DaemonSet with its permissions. It takes the host's name and the directory of picket.
const clientManifest = `{apiVersion: v1, kind: ServiceAccount, metadata: {name: client}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: client},
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: inert}, subjects: [{kind: ServiceAccount, name: client}]}
---
{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: client}, spec: {selector: {matchLabels: {app: client}},
  template: {metadata: {labels: {app: client}}, spec: {serviceAccountName: client, nodeSelector: {kubernetes.io/hostname: %s},
    volumes: [{name: bin, hostPath: {path: %s}}],
    containers: [{name: main, image: busybox, command: [sh, -c, "trap 'exit 0' TERM; while true; do sleep 60 & wait $!; done"],
      volumeMounts: [{name: bin, mountPath: /client}]}]}}}}
`

// getOwnPod asks the API for the pod in which it runs.
const getOwnPod = `dir=/var/run/secrets/kubernetes.io/serviceaccount
echo "{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: c}}],
  clusters: [{name: c, cluster: {server: 'https://kubernetes.default.svc:$KUBERNETES_SERVICE_PORT', certificate-authority: $dir/ca.crt}}],
  users: [{name: c, user: {tokenFile: $dir/token}}]}" >/kubeconfig
PICKET_KUBECONFIG=/kubeconfig /client/picket get --raw /api/v1/namespaces/default/pods/$(hostname) --request-timeout=5s`

// deployClient runs a client of the API on the second host. It comes from a manifest file, whose ServiceAccount and RoleBinding the
// releases below level 7 skip.
func (f *fleet) deployClient(picket build) {
	f.T.Helper()
	two := f.Hosts[1]
	f.hasToken = f.runs[two].has(levelOfPodAPI)
	f.write(two, "client.yaml", "---\n"+fmt.Sprintf(clientManifest, two.Name, picket.dir))
	f.Eventually("the client does not start", func() error { _, err := f.inClient("true"); return err })
}

func (f *fleet) inClient(script string) (string, error) {
	return f.Try(f.Hosts[1], "", "exec", "daemonset/client", "--", "sh", "-c", script)
}

// checkClient checks that the client gets a token at its first restart after the upgrade, and that this token works after all later
// installations.
func (f *fleet) checkClient() {
	f.T.Helper()
	if !f.hasToken {
		if out, err := f.inClient("env | grep KUBERNETES; ls /var/run/secrets; kill 1"); out != "" {
			f.T.Fatalf("a container of the release has %q (%v)", out, err)
		}
		f.hasToken = true
	}
	f.Eventually("the client cannot use the API", func() error { _, err := f.inClient(getOwnPod); return err })
	f.sameEverywhere()
}
