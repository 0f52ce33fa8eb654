//go:build realhost

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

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
