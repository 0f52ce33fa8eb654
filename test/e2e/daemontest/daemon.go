// Package daemontest runs a DaemonSet with a Secret on real hosts, for the tests of updates and of upgrades. It observes the DaemonSet
// only as a user can: through the command line and the containers. So it works with this source and with a release.
package daemontest

import (
	"encoding/json"
	"strconv"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// Bad, as a version or as a password, makes a container exit as soon as it starts.
const Bad = "bad"

// Payload is what a container runs with. The version is part of the pod template, and the password is in the Secret.
type Payload struct {
	Version  string
	Password string
}

// Daemon is a DaemonSet and the Secret that it mounts. A change of a field takes effect when the manifest is applied. Methods that return
// no error end the test if they fail.
type Daemon struct {
	*labtest.Fleet
	Payload

	Name         string
	Annotations  map[string]string
	NodeSelector map[string]string
	// StartSeconds is how long a container needs to become ready. StopSeconds is how long it keeps running after SIGTERM.
	StartSeconds int
	StopSeconds  int

	SecretName string
	IsOptional bool
	// Certificate, if it is set, gives the Secret the type kubernetes.io/tls. The password is then a further key.
	Certificate *Certificate

	dir string // has a file for each host, with a line for each container that has started there
}

// New returns a daemon with the version 1 and the password "first", without deploying it.
func New(f *labtest.Fleet, name string) *Daemon {
	return &Daemon{
		Fleet:       f,
		Payload:     Payload{Version: "1", Password: "first"},
		Name:        name,
		Annotations: map[string]string{},
		SecretName:  name,
		dir:         f.T.TempDir(),
	}
}

// Subtest runs a subtest, to which the daemon reports its failures meanwhile.
func (d *Daemon) Subtest(parent *testing.T, test func(*Daemon)) {
	f := d.Fleet
	defer func() { d.Fleet = f }()

	parent.Run(d.Name, func(t *testing.T) {
		d.Fleet = f.For(t)
		test(d)
	})
}

// Without the probe, a bad container could count as ready for a whole soak time on a busy machine. Kubernetes turns $$ into $.
const daemonSet = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: <name>, annotations: <annotations>}
spec:
  selector: {matchLabels: {app: <name>}}
  template:
    metadata: {labels: {app: <name>}}
    spec:
      nodeSelector: <nodeSelector>
      hostNetwork: true
      hostPID: true
      terminationGracePeriodSeconds: 300
      containers:
      - name: main
        image: busybox
        imagePullPolicy: IfNotPresent
        command:
        - sh
        - -c
        - |
          trap 'sleep <stop>; exit 0' TERM
          password=$(cat /secret/password)
          echo "$$$$,$VERSION,$password" >>/out/$NODE
          if [ "$VERSION" = bad ] || [ "$password" = bad ]; then exit 1; fi
          sleep <start>
          : >/started
          sleep 1d &
          wait
        startupProbe: {exec: {command: [test, -e, /started]}, periodSeconds: 1, timeoutSeconds: 60, failureThreshold: 180}
        env:
        - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: VERSION, value: "<version>"}
        volumeMounts: [{name: secret, mountPath: /secret}, {name: out, mountPath: /out}]
      volumes:
      - {name: secret, secret: {secretName: <secret>, optional: <optional>}}
      - {name: out, hostPath: {path: <dir>}}
`

// DaemonSet returns the manifest of the DaemonSet.
func (d *Daemon) DaemonSet() string {
	return strings.NewReplacer(
		"<name>", d.Name,
		"<annotations>", d.encode(d.Annotations),
		"<nodeSelector>", d.encode(d.NodeSelector),
		"<start>", strconv.Itoa(d.StartSeconds),
		"<stop>", strconv.Itoa(d.StopSeconds),
		"<version>", d.Version,
		"<secret>", d.SecretName,
		"<optional>", strconv.FormatBool(d.IsOptional),
		"<dir>", d.dir,
	).Replace(daemonSet)
}

// Secret returns the manifest of the Secret.
func (d *Daemon) Secret() string {
	secret := corev1.Secret{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
		ObjectMeta: metav1.ObjectMeta{Name: d.SecretName},
		Data:       map[string][]byte{"password": []byte(d.Password)},
	}
	if d.Certificate != nil {
		secret.Type = corev1.SecretTypeTLS
		secret.Data[corev1.TLSCertKey] = d.Certificate.certificate
		secret.Data[corev1.TLSPrivateKeyKey] = d.Certificate.key
	}

	return "# " + d.SecretName + "\n" + d.encode(secret) + "\n" // the comment makes the manifest YAML
}

// Manifest returns the manifests of the Secret and of the DaemonSet.
func (d *Daemon) Manifest() string { return d.Secret() + "---\n" + d.DaemonSet() }

func (d *Daemon) encode(value any) string {
	text, err := json.Marshal(value)
	d.Must(err)
	return string(text)
}

// Deploy applies the manifest through a door, and waits until all hosts run it and the update is complete.
func (d *Daemon) Deploy(door *lab.Host) {
	d.T.Helper()
	d.Run(door, d.Manifest(), "apply", "--wait", "-f", "-")
	d.AwaitRunning(d.Payload, d.Hosts...)
	d.AwaitState(door, "Complete")
}

// DeletePod deletes the pod of a host through a door, and waits until that pod is gone.
func (d *Daemon) DeletePod(door, h *lab.Host) {
	d.T.Helper()
	d.Run(door, "", "delete", "pods", "-l", "app="+d.Name, "--field-selector=spec.nodeName="+h.Name)
}

// AwaitSecretGone waits until a door no longer serves the Secret.
func (d *Daemon) AwaitSecretGone(door *lab.Host) {
	d.T.Helper()
	d.Until("the deletion of the Secret has reached "+door.Name, func() bool {
		return d.Run(door, "", "get", "secret", d.SecretName, "--ignore-not-found", "-o", "name") == ""
	})
}
