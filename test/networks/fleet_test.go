//go:build realhost

package networks

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// restartDelay is RestartSec of picketd.service.
const restartDelay = 2 * time.Second

// addressesAndReadiness prints a line NAME=ADDRESS,READY for each Node or pod.
const addressesAndReadiness = `jsonpath={range .items[*]}{.metadata.name}={.status.addresses[?(@.type=="InternalIP")].address}` +
	`{.status.hostIP},{.status.conditions[?(@.type=="Ready")].status}{"\n"}{end}`

// reporter prints the address that its container was given.
const reporter = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: reporter}
spec:
  selector: {matchLabels: {app: reporter}}
  template:
    metadata: {labels: {app: reporter}}
    spec:
      hostNetwork: true
      nodeSelector: {kubernetes.io/hostname: host-02}
      terminationGracePeriodSeconds: 0
      containers:
      - name: reporter
        image: busybox
        imagePullPolicy: IfNotPresent
        command: [sh, -c, "echo $HOST_IP; exec sleep 3600"]
        env: [{name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}]
`

// fleet has two doors with two networks each. The seed is the witness, so only the routing table leads the subject to its address.
type fleet struct {
	*labtest.Fleet
	witness, subject *lab.Host
}

// newFleet starts the witness and the subject. spare further hosts stay off.
func newFleet(t *testing.T, spare int) *fleet {
	t.Helper()
	f := newStoppedFleet(t, spare)
	f.start()
	return f
}

func newStoppedFleet(t *testing.T, spare int) *fleet {
	t.Helper()
	f := &fleet{Fleet: labtest.NewFleet(t, 2+spare, lab.Options{Uplink: true, Config: func(_ int, config map[string]any) {
		config["cluster.join"] = config["cluster.join"].([]string)[:1]
	}})}
	f.witness, f.subject = f.Hosts[0], f.Hosts[1]
	return f
}

// start boots the witness and the subject, and waits for the subject's container.
func (f *fleet) start() {
	f.T.Helper()
	f.Boot(f.witness, f.subject)
	f.Run(f.witness, reporter, "apply", "-f", "-")
	f.awaitContainer("")
}

// awaitContainer returns the ID of the subject's running container, once it differs from former.
func (f *fleet) awaitContainer(former string) (id string) {
	f.T.Helper()
	f.Until("the container runs", func() bool {
		id, _ = f.Try(f.subject, "", "get", "pods", "-o", "jsonpath={.items[*].status.containerStatuses[?(@.ready==true)].containerID}")
		return id != "" && id != former
	})
	return id
}

// keepsContainer checks that the subject still runs a container.
func (f *fleet) keepsContainer(id string) {
	f.T.Helper()
	if now := f.awaitContainer(""); now != id {
		f.T.Errorf("the container has restarted: %s, then %s", id, now)
	}
}

// awaitAddress waits until the witness shows the subject and its pod as ready at an address. It restarts the subject's agent as systemd does.
func (f *fleet) awaitAddress(want netip.Addr) {
	f.T.Helper()
	f.Eventually("the fleet has the address", func() error {
		time.Sleep(250 * time.Millisecond) // each poll starts a program
		f.restartIfExited(f.subject)
		out, err := f.Try(f.witness, "", "get", "nodes,pods", "-o", addressesAndReadiness)
		if err != nil || strings.Count(out, "="+want.String()+",True\n") != 2 {
			return fmt.Errorf("want a ready Node and pod at %s: %v\n%s", want, err, out)
		}
		return f.callsAPIAt(want)
	})
}

// restartIfExited does the work of systemd.
func (f *fleet) restartIfExited(h *lab.Host) {
	f.T.Helper()
	if h.PID() == 0 {
		time.Sleep(restartDelay)
		f.Must(h.Start(f.T.Context()))
	}
}

// callsAPIAt checks that the witness has accepted the subject's gossip from an address, which includes the address of its API.
func (f *fleet) callsAPIAt(want netip.Addr) error {
	out, err := f.Try(f.witness, "", "cluster-info")
	if err != nil || !strings.Contains(out, want.String()+":9746") {
		return fmt.Errorf("want a door at %s: %v\n%s", want, err, out)
	}
	return nil
}

// awaitHealth waits until no host reports a problem, and checks that none has ever reported a copy.
func (f *fleet) awaitHealth() {
	f.T.Helper()
	for _, h := range []*lab.Host{f.witness, f.subject} {
		f.Eventually("nothing is wrong", func() error {
			out, err := f.Try(h, "", "status")
			if err != nil {
				return fmt.Errorf("%w\n%s", err, out)
			}
			return nil
		})
		if strings.Contains(h.Log(), "picket reset") {
			f.T.Errorf("%s has advised picket reset", h.Name)
		}
	}
}

func since(began time.Time) time.Duration { return time.Since(began).Round(100 * time.Millisecond) }
