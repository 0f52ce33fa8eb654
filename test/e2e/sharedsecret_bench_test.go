//go:build realhost

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

// sharingDaemon exits if the shared Secret is bad. It has no probe, so a busy host reports it as ready before it reports the exit.
const sharingDaemon = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: NAME}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: busybox
        envFrom: [{secretRef: {name: shared}}]
        command: [sh, -c, 'test $PASSWORD = bad && exit 78; exec sleep 1d']
---
`

// BenchmarkSharedSecret measures the CPU time of three agents for a change of a Secret that 5 and 50 protected DaemonSets share: a good
// change until it is complete, and a bad change until it is rolled back. Each failure must have the exit code as its cause.
func BenchmarkSharedSecret(b *testing.B) {
	var goodOfFive, badOfFive time.Duration
	for _, n := range []int{5, 50} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			f := newSharingFleet(b, n)
			f.setDefaults(`"wave-soak": "5s"`)
			good := f.costOfChange("new", false)
			f.setDefaults(`"wave-soak": null`)
			bad := f.costOfChange("bad", true)
			for i := range n {
				if history := f.Run(f.Hosts[0], "", "rollout", "history", fmt.Sprint("ds/daemon-", i)); !strings.Contains(history, "exited with code 78") {
					b.Errorf("the cause is not the exit code:\n%s", history)
				}
			}
			for b.Loop() { // each change is measured once, whatever -benchtime says
			}
			b.ReportMetric(0, "ns/op")
			b.Logf("CPU time: %s for the good change, %s for the bad change", good, bad)
			if n == 5 {
				goodOfFive, badOfFive = good, bad
			} else if goodOfFive > 0 {
				b.ReportMetric(float64(good)/float64(goodOfFive), "good-ratio")
				b.ReportMetric(float64(bad)/float64(badOfFive), "bad-ratio")
			}
		})
	}
}

// sharingFleet runs copies of sharingDaemon.
type sharingFleet struct {
	*realFleet
	daemons int
}

func newSharingFleet(b *testing.B, daemons int) sharingFleet {
	f := sharingFleet{newRealFleet(b, 3, 0, lab.Options{}), daemons}
	f.setPassword("old")
	for i := range daemons {
		f.Run(f.Hosts[0], strings.ReplaceAll(sharingDaemon, "NAME", fmt.Sprint("daemon-", i)), "apply", "-f", "-")
	}
	f.awaitSettled(false)
	f.Run(f.Hosts[0], "", "protect")
	return f
}

func (f sharingFleet) setPassword(password string) {
	f.Run(f.Hosts[0], "apiVersion: v1\nkind: Secret\nmetadata: {name: shared}\nstringData: {PASSWORD: "+password+"}", "apply", "-f", "-")
}

func (f sharingFleet) costOfChange(password string, rolledBack bool) time.Duration {
	used := func() (sum time.Duration) {
		for _, h := range f.Hosts {
			sum += runtimetest.CPUTime(f.T, h.PID())
		}
		return sum
	}
	f.awaitSettled(false)
	before := used()
	f.setPassword(password)
	f.awaitSettled(rolledBack)
	return used() - before
}

// awaitSettled waits until all pods are available, and updated or restored. It polls rarely, because the requests cost an agent CPU time.
func (f sharingFleet) awaitSettled(rolledBack bool) {
	const format = `jsonpath={range .items[*]}{.status.updatedNumberScheduled}/{.status.numberAvailable} {.status.conditions[*].reason}{"\n"}{end}`
	counts := "3/3"
	if rolledBack {
		counts = "/3" // restored pods do not count as updated
	}
	deadline := time.Now().Add(5 * time.Minute)
	for now := range time.Tick(5 * time.Second) {
		out, settled := f.Run(f.Hosts[0], "", "get", "ds", "-o", format), 0
		for line := range strings.Lines(out) {
			if strings.HasPrefix(line, counts) && strings.Contains(line, "RolledBack") == rolledBack {
				settled++
			}
		}
		if settled == f.daemons {
			return
		}
		if now.After(deadline) {
			f.T.Fatalf("the DaemonSets have not settled:\n%s", out)
		}
	}
}
