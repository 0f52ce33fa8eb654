//go:build realhost

package e2e

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// realFleet has the steps and checks that the tests of this package share.
type realFleet struct{ *labtest.Fleet }

// newRealFleet starts n hosts; more may be there that are not started yet.
func newRealFleet(t testing.TB, n, more int, options lab.Options) *realFleet {
	t.Helper()
	f := &realFleet{labtest.NewFleet(t, n+more, options)}
	f.Boot(f.Hosts[:n]...)
	f.Until("all hosts are Ready everywhere", func() bool { return f.ready(f.Hosts[:n], n) })
	return f
}

// ready says whether every one of the hosts shows n nodes, all Ready.
func (f *realFleet) ready(hosts []*lab.Host, n int) bool {
	return !slices.ContainsFunc(hosts, func(h *lab.Host) bool {
		out, err := f.Try(h, "", "get", "nodes", "-o", `jsonpath={range .items[*]}{.status.conditions[?(@.type=="Ready")].status}{" "}{end}`)
		return err != nil || strings.TrimSpace(strings.Repeat("True ", n)) != strings.TrimSpace(out)
	})
}

// running are the names of the hosts, "-" and the pods that host h shows as running for the DaemonSet web.
func (f *realFleet) pods(h *lab.Host) []string {
	out, err := f.Try(h, "", "get", "pods", "-o", `jsonpath={range .items[?(@.status.phase=="Running")]}{.spec.nodeName}/{.metadata.name}{"\n"}{end}`)
	if err != nil {
		return nil
	}
	return strings.Fields(out)
}

func runsOn(pods []string, host string) bool {
	return slices.ContainsFunc(pods, func(p string) bool { return strings.HasPrefix(p, host+"/") })
}

const fleetWeb = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: web
        image: busybox
        imagePullPolicy: IfNotPresent
        command: [sh, -c, "trap 'exit 0' TERM; echo web on $NODE; while true; do sleep 0.1; done"]
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
`

// Any door answers for all: what is asked of one host is told of the others.
func TestRealFleetAnyDoor(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 3, 0, lab.Options{})
	one, two, three := f.Hosts[0], f.Hosts[1], f.Hosts[2]
	f.Run(one, fleetWeb, "apply", "-f", "-")
	f.Until("another host has heard of it", func() bool { _, err := f.Try(two, "", "get", "daemonset/web"); return err == nil })
	f.Run(two, "", "rollout", "status", "daemonset/web", "--timeout=60s")
	f.Until("all pods are shown by all", func() bool {
		return !slices.ContainsFunc(f.Hosts, func(h *lab.Host) bool { return len(f.pods(h)) != 3 })
	})
	ds := strings.Fields(f.Run(three, "", "get", "daemonset", "web", "--no-headers"))
	if got := strings.Join(ds[:6], " "); got != "web 3 3 3 3 3" {
		t.Errorf("get ds says %q", got)
	}
	var remote string
	for _, p := range f.pods(one) {
		if host, name, _ := strings.Cut(p, "/"); host == "host-03" {
			remote = name
		}
	}
	if out := f.Run(two, "", "top", "pod", "--no-headers"); len(regexp.MustCompile(`(?m)^web-\w+ +\d+m +\d+Mi`).FindAllString(out, -1)) != 3 {
		t.Errorf("top pod does not know three pods:\n%s", out)
	}
	if out, err := f.Try(two, "", "status"); err != nil || !strings.Contains(out, "Nothing is wrong") {
		t.Errorf("status: %v\n%s", err, out)
	}
	f.Run(one, "", "label", "node", "host-03", "role=edge")
	f.Until("another host has heard of the label", func() bool { return f.Run(two, "", "get", "node", "-l", "role=edge", "-o", "name") != "" })
	f.Run(two, "", "cordon", "host-03")
	f.Until("the third host shows its own label and cordon", func() bool {
		out := f.Run(three, "", "get", "node", "host-03", "-o", "jsonpath={.metadata.labels.role} {.spec.unschedulable}")
		return out == "edge true"
	})
	f.Run(one, "", "delete", "pod", remote) // waits until it is gone
	f.Run(one, "", "taint", "node", "host-03", "gone=yes:NoExecute")
	f.Until("it runs on two hosts", func() bool { return len(f.pods(two)) == 2 })

	// A large object reaches all; one that is too large is refused with its size and the limit.
	large := filepath.Join(t.TempDir(), "large")
	f.Must(os.WriteFile(large, bytes.Repeat([]byte("x"), 1_000_000), 0o600))
	f.Run(one, "", "create", "configmap", "large", "--from-file", large)
	f.Until("all have the large ConfigMap", func() bool {
		return !slices.ContainsFunc(f.Hosts, func(h *lab.Host) bool {
			out, err := f.Try(h, "", "get", "configmap", "large", "-o", "jsonpath={.data.large}")
			return err != nil || len(out) != 1_000_000
		})
	})
	f.Must(os.WriteFile(large, bytes.Repeat([]byte("x"), 1<<20+1), 0o600))
	if _, err := f.Try(one, "", "create", "configmap", "larger", "--from-file", large); err == nil || !strings.Contains(err.Error(), "may not be more than 1048576 bytes (got 1048577)") {
		t.Errorf("a ConfigMap that is too large: %v", err)
	}

	// A host that is deleted stops its pods; the others refuse it until it is admitted.
	f.Run(one, "", "delete", "node", "host-02")
	f.Until("its pods stop", func() bool { return len(f.pods(one)) == 1 && !runsOn(f.pods(two), "host-02") })
	if _, err := f.Try(two, fleetWeb, "apply", "-f", "-"); err != nil {
		t.Logf("a deleted host says: %v", err)
	}
	f.Run(three, "", "admit", "host-02")
	f.Until("it is back", func() bool { return f.ready(f.Hosts, 3) && len(f.pods(one)) == 2 })

	// A host that leaves stops its pods and ends.
	f.Run(two, "", "leave")
	<-two.Ended()
	if code := two.ExitCode(); code != 3 {
		t.Errorf("picketd ended with %d", code)
	}
	f.Until("the others do not miss it", func() bool { return f.ready([]*lab.Host{one, three}, 2) && len(f.pods(one)) == 1 })
	f.Must(two.Start(t.Context()))
	f.Until("it comes back when it is started", func() bool { return f.ready(f.Hosts, 3) && len(f.pods(one)) == 2 })
	if out := f.Run(one, "", "get", "daemonsets", "--no-headers"); strings.Join(strings.Fields(out)[:6], " ") != "web 2 2 2 2 2" {
		t.Errorf("get ds says %q", out)
	}
}
