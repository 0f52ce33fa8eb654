//go:build realhost

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

// BenchmarkManyDaemonSets prints how long commands take for 20 and for 200 DaemonSets of a protected fleet. No host runs them.
func BenchmarkManyDaemonSets(b *testing.B) {
	const daemon = `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: d%d}, spec: {selector: {matchLabels: {app: d%[1]d}}, template: {
  metadata: {labels: {app: d%[1]d}}, spec: {nodeSelector: {absent: x}, containers: [{name: c, image: busybox}]}}}}`
	f := newRealFleet(b, 1, 0, lab.Options{})
	f.Timeout = 5 * time.Minute
	f.protect()
	var all []string
	for i := range 200 {
		all = append(all, fmt.Sprintf(daemon, i))
	}
	f.Run(f.Hosts[0], strings.Join(all, "\n---\n"), "apply", "-f", "-")
	took := map[string]time.Duration{}
	for b.Loop() {
		for _, n := range []int{20, len(all)} {
			for _, command := range []string{"check", "apply"} {
				began := time.Now()
				f.Run(f.Hosts[0], strings.Join(all[:n], "\n---\n"), command, "-f", "-")
				took[fmt.Sprint(command, "-", n, "-ms")] += time.Since(began)
			}
		}
	}
	b.ReportMetric(0, "ns/op")
	for name, sum := range took {
		b.ReportMetric(float64(sum.Milliseconds())/float64(b.N), name)
	}
}

// BenchmarkCreateWithOneSecret prints the CPU time that a door needs to create 20 and 200 protected DaemonSets that use one Secret. With a
// command for each, the door checks the earlier DaemonSets several times meanwhile.
func BenchmarkCreateWithOneSecret(b *testing.B) {
	for name, perCommand := range map[string]int{"together": 200, "each": 1} {
		seconds := map[int]float64{}
		for _, count := range []int{20, 200} {
			b.Run(fmt.Sprint(name, "/", count), func(b *testing.B) {
				seconds[count] = costOfCreation(b, count, perCommand).Seconds()
				b.ReportMetric(seconds[count], "cpu-s")
			})
		}
		b.Logf("%s: 200 take %.1f times the CPU time of 20", name, seconds[200]/seconds[20])
	}
}

func costOfCreation(b *testing.B, count, perCommand int) time.Duration {
	const daemon = `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: d%d}, spec: {selector: {matchLabels: {app: d%[1]d}}, template: {
  metadata: {labels: {app: d%[1]d}}, spec: {nodeSelector: {absent: x}, containers: [{name: c, image: busybox, envFrom: [{secretRef: {name: s}}]}]}}}}`
	f := newRealFleet(b, 1, 0, lab.Options{})
	f.Timeout = 5 * time.Minute
	door := f.Hosts[0]
	f.protect()
	f.Run(door, "", "create", "secret", "generic", "s", "--from-literal=key="+strings.Repeat("x", 64<<10))
	var all []string
	for i := range count {
		all = append(all, fmt.Sprintf(daemon, i))
	}

	before := runtimetest.CPUTime(b, door.PID())
	for some := range slices.Chunk(all, perCommand) {
		f.Run(door, strings.Join(some, "\n---\n"), "apply", "-f", "-")
	}
	time.Sleep(10 * time.Second) // the door compares the revisions with the Secret afterwards
	return runtimetest.CPUTime(b, door.PID()) - before
}
