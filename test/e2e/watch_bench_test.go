//go:build realhost

package e2e

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// watchers is the number of commands that watch each update, so that their cost stands out from that of the update.
const watchers = 10

// BenchmarkWatchAnUpdate measures the CPU time that a door spends on an update of 100 hosts, without and with commands that watch it in
// terminals. The commands are those of the last release and of this source, in turn.
func BenchmarkWatchAnUpdate(b *testing.B) {
	const hosts = 100
	releases := labtest.Releases(b)
	clients := map[string]string{"unwatched": "", "release": labtest.Release(b, releases[len(releases)-1].Name), "source": labtest.Programs(b)}

	f := newRealFleet(b, 1, hosts-1, lab.Options{NoDoor: func(i int) bool { return i >= 2 }})
	f.Timeout = 10 * time.Minute
	for batch := range slices.Chunk(f.Hosts[1:], 10) {
		f.Boot(batch...)
	}
	door := f.Hosts[0]
	f.Until("all hosts are Ready", func() bool { return f.ready(f.Hosts[:1], hosts) })
	manifest := strings.NewReplacer(
		"  selector:", "  updateStrategy: {rollingUpdate: {maxUnavailable: 10}}\n  selector:",
		"containers:", "hostNetwork: true\n      containers:",
		"while true; do sleep 0.1; done", "sleep 1d & wait",
	).Replace(fleetWeb)
	f.Run(door, manifest, "apply", "--wait", "-f", "-")

	spent := map[string][]time.Duration{}
	for b.Loop() {
		for name, dir := range clients {
			before := runtimetest.CPUTime(b, door.PID())
			f.Run(door, "", "rollout", "restart", "ds/web")
			running := f.startWatchers(door, dir)
			f.Run(door, "", "rollout", "status", "ds/web")
			for _, cmd := range running {
				f.Must(cmd.Wait())
			}
			spent[name] = append(spent[name], runtimetest.CPUTime(b, door.PID())-before)
		}
	}

	b.ReportMetric(0, "ns/op")
	for name, times := range spent {
		b.ReportMetric(float64(runtimetest.Median(times).Milliseconds()), name+"-ms")
	}
}

// startWatchers runs rollout status in pseudo-terminals, with the program in dir. It starts nothing if dir is "".
func (f *realFleet) startWatchers(door *lab.Host, dir string) (running []*exec.Cmd) {
	if dir == "" {
		return nil
	}
	for range watchers {
		command := fmt.Sprintf("stty cols 80 rows 24; exec %s/picket rollout status ds/web", dir)
		cmd := exec.CommandContext(f.T.Context(), "script", "--quiet", "--return", "--command", command, "/dev/null")
		cmd.Env = append(door.Picket(f.T.Context()).Env, "TERM=xterm")
		f.Must(cmd.Start())
		running = append(running, cmd)
	}
	return running
}
