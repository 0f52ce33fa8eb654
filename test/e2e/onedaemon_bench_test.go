//go:build realhost

package e2e

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// BenchmarkOneDaemon measures commands about the daemon of a plain host, from a door. The daemon runs on all hosts of the fleet.
func BenchmarkOneDaemon(b *testing.B) {
	for _, hosts := range []int{3, 100} {
		b.Run(fmt.Sprint(hosts, " hosts"), func(b *testing.B) {
			f := newRealFleet(b, 1, hosts-1, lab.Options{NoDoor: func(i int) bool { return i >= 2 }})
			f.Timeout = 10 * time.Minute
			for batch := range slices.Chunk(f.Hosts[1:], 10) {
				f.Boot(batch...)
			}
			door, host := f.Hosts[0], f.Hosts[hosts-1].Name
			f.Until("all hosts are Ready", func() bool { return f.ready(f.Hosts[:1], hosts) })
			f.Run(door, "", "create", "daemonset", "web", "--net=host", "busybox", "sh", "-c", "trap exit TERM; echo hello; sleep 1d & wait")
			f.Run(door, "", "rollout", "status", "ds/web")

			// Real hosts have processors of their own. Here, those that take no part in a command get only the idle time.
			for _, other := range f.Hosts[1 : hosts-1] {
				labtest.Exec(b, "chrt", "--all-tasks", "--idle", "--pid", "0", strconv.Itoa(other.PID()))
			}

			took := map[string][]time.Duration{}
			for b.Loop() {
				for _, command := range []string{"logs", "why", "stop", "start"} {
					time.Sleep(time.Second) // the other hosts process the last command
					began := time.Now()
					f.Run(door, "", command, "ds/web", "--host", host)
					took[command] = append(took[command], time.Since(began))
				}
			}

			b.ReportMetric(0, "ns/op")
			for command, times := range took {
				b.ReportMetric(float64(runtimetest.Median(times).Microseconds())/1000, command+"-ms")
			}
		})
	}
}
