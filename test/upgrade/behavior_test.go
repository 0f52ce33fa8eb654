//go:build upgrade

package upgrade

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/picketd/picket/scripts/lab"
)

// scripted are commands whose exit codes scripts depend on.
var scripted = []string{
	"status", "why ds/held", "get pods", "describe ds/held", "rollout status ds/idle --timeout=10s", "rollout history ds/held", "logs ds/idle",
	"get configmap missing", "rollout resume ds/idle", "version", "get events", "delete pod missing",
}

// ownCA is in every export of a Kubernetes namespace.
const ownCA = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: kube-root-ca.crt}\ndata: {ca.crt: of the user}\n"

// behavior is what a user's scripts and alerts see of a host.
type behavior struct {
	exitCodes map[string]int
	series    map[string]bool
	outputs   map[string]string // explain a difference
	accepted  map[string]bool   // by manifest
}

// recording is the behavior of a release, with the objects that were created to observe it.
type recording struct {
	behavior
	daemonSets []string
	storedCA   bool
}

// recordBehavior holds an update, and observes the first host while it has no registry.
func (f *fleet) recordBehavior(old build) recording {
	f.T.Helper()
	door, names := f.Hosts[0], []string{"idle", "held"}
	f.write(door, "healthy.yaml", configMap("healthy", 0))
	f.apply(door, configMap("held", 0)) // see upgradeDuringAHold
	f.apply(door, daemon{name: "idle", spec: "hostNetwork: true"}.String()+withoutLookup(heldDaemon("held", 0, 0)))
	_, err := f.Try(door, ownCA, "apply", "-f", "-")
	storedCA := err == nil
	if storedCA {
		trusting := daemon{name: "trusting", spec: "hostNetwork: true"}.String()
		f.apply(door, withoutLookup(strings.Replace(trusting, "configMap: {name: trusting}", "configMap: {name: kube-root-ca.crt}", 1)))
		names = append(names, "trusting")
	}
	for _, name := range names {
		f.Run(door, "", "rollout", "status", "daemonset/"+name, "--timeout=60s")
	}
	f.Must(f.Registry.Refuse())
	f.hold(old, 1)
	before := f.observe(door)
	f.Must(f.Registry.Reopen())
	return recording{before, names, storedCA}
}

// checkBehavior expects that the first host was upgraded without its registry. Exit codes, metric series and accepted manifests stay.
func (f *fleet) checkBehavior(before recording) {
	f.T.Helper()
	f.causeEvent(f.Hosts[0])
	f.Eventually("the behavior has changed", func() error { return f.observe(f.Hosts[0]).lacks(before.behavior) })
	if before.storedCA {
		f.expectOwnCA(f.Hosts[0])
	}
}

// causeEvent lets every host start and stop a pod. A restarted agent has no series picket_events_total until it records an event.
func (f *fleet) causeEvent(door *lab.Host) {
	f.T.Helper()
	f.apply(door, withoutLookup(daemon{name: "brief", spec: "hostNetwork: true"}.String()))
	f.Run(door, "", "rollout", "status", "daemonset/brief", "--timeout=60s")
	f.remove(door, "brief")
}

// expectOwnCA checks the ConfigMap kube-root-ca.crt that a user has stored, in the API and in a running pod.
func (f *fleet) expectOwnCA(door *lab.Host) {
	for _, command := range []string{`get configmap kube-root-ca.crt -o jsonpath={.data.ca\.crt}`, "exec ds/trusting -- cat /etc/given/ca.crt"} {
		if got := f.Run(door, "", strings.Fields(command)...); got != "of the user" {
			f.T.Errorf("picket %s prints %q", command, got)
		}
	}
}

func withoutLookup(manifest string) string {
	return strings.Replace(manifest, "image: busybox", "image: busybox\n        imagePullPolicy: IfNotPresent", 1)
}

// hold updates the canary, if the fleet has waves with that build.
func (f *fleet) hold(b build, step int) {
	if b.has(levelOfWaves) {
		f.apply(f.Hosts[0], withoutLookup(heldDaemon("held", step, 0)))
		f.Eventually("the update is not held", func() error {
			_, err := f.Try(f.Hosts[0], "", "wait", "ds/held", `--for=jsonpath={.status.conditions[?(@.reason=="WaveHeld")].status}=True`, "--timeout=5s")
			return err
		})
		time.Sleep(3 * time.Second) // the lookup of the tag fails meanwhile
	}
}

func (f *fleet) observe(h *lab.Host) behavior {
	b := behavior{exitCodes: map[string]int{}, series: map[string]bool{}, outputs: map[string]string{}, accepted: map[string]bool{}}
	for _, command := range scripted {
		cmd := h.Picket(f.T.Context(), strings.Fields(command)...)
		out, _ := cmd.CombinedOutput() // the exit code is the result
		b.outputs[command] = string(out)
		b.exitCodes[command] = cmd.ProcessState.ExitCode()
	}
	text, err := h.Metrics(f.T.Context())
	f.Must(err)
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(text))
	f.Must(err)
	for name, family := range families {
		for _, m := range family.GetMetric() {
			for _, label := range m.GetLabel() {
				b.series[name+" with the label "+label.GetName()] = true
				if label.GetName() == "file" || label.GetName() == "daemonset" {
					b.series[name+" of "+label.GetValue()] = true
				}
			}
			b.series[name] = true
		}
	}
	unusual, err := os.ReadFile(filepath.Join("testdata", "unusual.yaml"))
	f.Must(err)
	for manifest := range strings.SplitSeq(string(unusual)+"---\n"+ownCA, "---\n") {
		_, err := f.Try(h, manifest, "apply", "--dry-run=server", "-f", "-")
		b.accepted[manifest] = err == nil
	}
	return b
}

// lacks returns what the earlier release did, and this one does not. A command that failed may now succeed, unless it should fail.
func (b behavior) lacks(earlier behavior) error {
	var found []string
	for command, code := range earlier.exitCodes {
		if now := b.exitCodes[command]; now != code && (now != 0 || strings.Contains(command, "missing")) {
			found = append(found, fmt.Sprintf("picket %s exits with %d, not %d:\n%s", command, now, code, b.outputs[command]))
		}
	}
	for series := range earlier.series {
		if !b.series[series] {
			found = append(found, "the series "+series+" is gone")
		}
	}
	for manifest, was := range earlier.accepted {
		if was && !b.accepted[manifest] {
			found = append(found, "no longer accepted: "+manifest)
		}
	}
	if len(found) == 0 {
		return nil
	}
	slices.Sort(found)
	return errors.New(strings.Join(found, "\n"))
}
