//go:build realhost

package e2e

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab"
)

// overriddenWeb logs its argument, its greeting, the rack, the rack's uplink, its memory limit, the version of its image and a password.
const overriddenWeb = `apiVersion: v1
kind: ConfigMap
metadata: {name: uplinks}
data: {r1: up1, r2: up2}
---
apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {password: opensesame}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata:
      labels: {app: web}
      annotations:
        picket.io/from-node: rack
        picket.io/overrides: |
          - nodes: role=db
            spec: {containers: [{name: web, resources: {limits: {memory: 64Mi}}}]}
          - nodes: role=gpu
            spec: {containers: [{name: web, image: "web:cuda", args: [fast], env: [{name: GREETING, value: hi}]}]}
          - nodes: role=vault
            spec: {containers: [{name: web, env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}]}]}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: uplinks, configMap: {name: uplinks}}]
      containers:
      - name: web
        image: busybox
        command: [sh, -c, "trap 'exit 0' TERM; echo $0 $GREETING $RACK ` + "`cat /uplink` $MEMORY `cat /version 2>/dev/null`" + ` $PASSWORD end; sleep 3600 & wait"]
        args: [slow]
        env:
        - {name: GREETING, value: hello}
        - {name: RACK, valueFrom: {fieldRef: {fieldPath: "metadata.labels['rack']"}}}
        - {name: MEMORY, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}
        volumeMounts: [{name: uplinks, mountPath: /uplink, subPathExpr: $(RACK)}]
        resources: {limits: {memory: 32Mi}}
`

// processes has the container and the pid of each host's only pod.
type processes map[string]map[string]uint32

// awaitProcesses waits until each host has one container, except the host named without, which has none.
func (f *realFleet) awaitProcesses(without string) processes {
	f.T.Helper()
	all := processes{}
	for _, h := range f.Hosts {
		f.Until(h.Name+" has the expected number of containers", func() bool {
			all[h.Name] = f.containers(h)
			return h.Name != without && len(all[h.Name]) == 1 || h.Name == without && len(all[h.Name]) == 0
		})
	}
	return all
}

// expectRestarted fails unless exactly the named hosts have other processes than before.
func (f *realFleet) expectRestarted(step string, before, after processes, want ...string) {
	f.T.Helper()
	got := slices.DeleteFunc(slices.Sorted(maps.Keys(after)), func(host string) bool { return maps.Equal(before[host], after[host]) })
	if !slices.Equal(got, want) {
		f.T.Fatalf("%s: the processes of %q have changed, want %q\nbefore: %v\nafter: %v", step, got, want, before, after)
	}
	f.T.Logf("%s: restarted or stopped %q", step, got)
}

// awaitLog waits until the host's pod of a DaemonSet has logged a text.
func (f *realFleet) awaitLog(h *lab.Host, app, want string) {
	f.T.Helper()
	f.Until(h.Name+" logs "+want, func() bool {
		name, _ := f.Try(h, "", "get", "pods", "-l", "app="+app, "--field-selector=spec.nodeName="+h.Name, "-o", "jsonpath={.items[0].metadata.name}")
		out, _ := f.Try(h, "", "logs", name)
		return strings.Contains(out, want)
	})
}

// expectWarnings checks a change of overriddenWeb that has one mistake of each kind, and does not apply it.
func (f *realFleet) expectWarnings(door *lab.Host) {
	f.T.Helper()
	doubtful := strings.NewReplacer("role=gpu", "role=gnu", "from-node: rack", "from-node: rack, row",
		"metadata: {name: web}", "metadata: {name: web, annotations: {picket.io/waves: role=db}}").Replace(overriddenWeb)
	for _, args := range [][]string{{"apply", "--dry-run=server", "-f", "-"}, {"check", "-f", "-"}} {
		cmd := door.Picket(f.T.Context(), args...)
		cmd.Stdin = strings.NewReader(doubtful)
		out, err := cmd.CombinedOutput()
		f.T.Logf("picket %s:\n%s", args[0], out)
		f.Must(err)
		for _, want := range []string{"override 2 (role=gnu) applies to no host", "no Node has the label or annotation row", "none of its pods changes, only those on host-03;"} {
			if !strings.Contains(string(out), want) {
				f.T.Errorf("picket %s does not warn: %s", args[0], want)
			}
		}
	}
}

// runExample applies the manual's example from a manifest file.
func (f *realFleet) runExample(door *lab.Host) {
	f.T.Helper()
	example := strings.Replace(readFile(f.T, "../../configs/examples/overrides/greeter.yaml"), "from-node: rack", "from-node: rack, row", 1)
	f.Must(os.WriteFile(filepath.Join(door.ManifestsDir(), "greeter.yaml"), []byte(example), 0o600))
	f.awaitLog(door, "greeter", "Hello from a database host: rack=r1 memory=64Mi")
	f.awaitLog(f.Hosts[3], "greeter", "Hello: rack=r2 memory=32Mi")
	f.awaitText(door, "no Node has the label or annotation row", "get", "events", "--field-selector=reason=OverrideMismatch")
}

// Five hosts with three overrides: only the hosts whose pod changes restart. host-04 and host-05 are plain hosts.
func TestRealOverrides(t *testing.T) {
	t.Parallel()
	labels := []map[string]string{{"role": "db", "rack": "r1"}, {"role": "db", "rack": "r2"}, {"role": "gpu", "rack": "r1"}, {"role": "vault", "rack": "r2"}, {}}
	f := newRealFleet(t, 5, 0, lab.Options{NoDoor: func(i int) bool { return i > 2 }, Labels: func(i int) map[string]string { return labels[i] }})
	door, gpu, vault, base := f.Hosts[0], f.Hosts[2], f.Hosts[3], f.Hosts[4]
	label := func(label string) {
		f.Run(door, "", "label", "node", base.Name, label, "--overwrite")
		f.awaitText(base, base.Name, "get", "nodes", "-l", label, "-o", "name")
	}
	label("rack=r1")
	f.pushVersion("web:cuda", "-1")
	f.Run(door, overriddenWeb, "apply", "-f", "-")
	f.rolledOut(door)
	for i, line := range []string{
		"slow hello r1 up1 64 end", "slow hello r2 up2 64 end", "fast hi r1 up1 32 web:cuda-1 end", "slow hello r2 up2 32 opensesame end", "slow hello r1 up1 32 end",
	} {
		f.awaitLog(f.Hosts[i], "web", line)
	}
	if out, err := f.Try(base, "", "get", "secret", "login", "-o", "name"); err == nil || !strings.Contains(err.Error(), "not found") {
		t.Errorf("a plain host without the override has its Secret: %v: %s", err, out)
	}
	f.matches(f.Run(door, "", "why", "ds/web"), `(?m)^host-03 .* 2 \(role=gpu\) `)
	f.expectWarnings(door)

	last := f.awaitProcesses("")
	expect := func(step string, restarted ...string) {
		t.Helper()
		f.rolledOut(door)
		now := f.awaitProcesses("")
		f.expectRestarted(step, last, now, restarted...)
		last = now
	}
	restartAgents := func(hosts ...*lab.Host) {
		for _, h := range hosts {
			f.Must(h.Restart(t.Context()))
			f.awaitText(h, "Nothing is wrong", "status")
		}
	}
	f.Run(door, strings.Replace(overriddenWeb, "64Mi", "96Mi", 1), "apply", "-f", "-")
	f.awaitLog(door, "web", "slow hello r1 up1 96 end")
	expect("update", "host-01", "host-02")
	restartAgents(gpu, vault)
	expect("agent restart after the update")
	f.Run(door, "", "rollout", "undo", "ds/web")
	f.awaitLog(door, "web", "slow hello r1 up1 64 end")
	expect("undo", "host-01", "host-02")

	// A copied value changes, and then another override matches. The pod stays until the command of picket status replaces it.
	const note = "default/web: the pod on host-05 was created for other node labels"
	label("rack=r2")
	f.awaitText(door, note, "status")
	label("rack=r1")
	f.Until("the note is gone", func() bool {
		out, err := f.Try(door, "", "status")
		return err == nil && !strings.Contains(out, note)
	})
	label("role=db")
	f.awaitText(door, note, "status")
	restartAgents(base)
	expect("changed labels and an agent restart")
	f.awaitText(door, note, "status")
	command := strings.Fields(f.Run(door, "", "status", "-o", "jsonpath={.labelsChanged[0].command}"))
	f.Run(door, "", command[1:]...)
	f.awaitLog(base, "web", "slow hello r1 up1 64 end")
	expect("the command of picket status", "host-05")

	f.narrowPlacement(door)
	f.runExample(door)
}

// narrowPlacement replaces web with a DaemonSet without overrides, and excludes host-03 from it.
func (f *realFleet) narrowPlacement(door *lab.Host) {
	f.T.Helper()
	web := strings.Replace(fleetWeb, "{labels: {app: web}}", "{labels: {app: web}, annotations: {picket.io/restart-on-placement: 'false'}}", 1)
	f.Run(door, "", "delete", "ds/web", "--cascade=foreground")
	f.Run(door, web, "apply", "-f", "-")
	for _, h := range f.Hosts {
		f.awaitLog(h, "web", "web on "+h.Name)
	}
	f.rolledOut(door)
	before := f.awaitProcesses("")
	const affinity = "affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: " +
		"{nodeSelectorTerms: [{matchExpressions: [{key: role, operator: NotIn, values: [gpu]}]}]}}}"
	f.Run(door, strings.Replace(web, "    spec:\n", "    spec:\n      "+affinity+"\n", 1), "apply", "-f", "-")
	f.rolledOut(door)
	f.expectRestarted("narrowed placement", before, f.awaitProcesses("host-03"), "host-03")
}
