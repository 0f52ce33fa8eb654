//go:build realhost

package faults

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
)

// In each setup, `picket status` must exit 0 on every host for a minute.
func TestRealHealthy(t *testing.T) { runTable(t, setups) }

var setups = []setup{
	{name: "single host", layout: layout{hosts: 1, config: func(_ *lab.Host, config map[string]any) { delete(config, "cluster.join") }}},
	{name: "one door", layout: layout{doors: 1}, note: `host-01 is the only door`},
	{name: "other ports", layout: layout{config: otherPorts}},
	{name: "dead entry in cluster.join", layout: layout{config: deadSeed}},
	{name: "no manifests directory", layout: layout{affected: 2, beforeStart: func(f *fleet) { f.Must(os.Remove(f.affected.ManifestsDir())) }}},
	{name: "latency of 200 ms", arrange: func(f *fleet) {
		for _, h := range f.Hosts {
			f.Must(f.Delay(h, 100*time.Millisecond, 0)) // each way
		}
	}},
	{name: "packet loss of 3 percent", arrange: func(f *fleet) { f.Must(f.Drop(f.affected, 3)) }},
	{name: "constant writes", sample: true, arrange: writeConstantly},
	{name: "default podAPI.address in use, and no pod needs a token", arrange: usePodAPIAddress("10.87.0.1")},
	{name: "cordoned host", arrange: picket("cordon", "host-03")},
	{name: "host that left", arrange: func(f *fleet) {
		f.Run(f.affected, "", "leave")
		<-f.affected.Ended()
	}},
	{name: "restarted picketd", layout: onDoor, arrange: steps(restart, awaitOneFleet)},
	{name: "rebooted host", arrange: steps(powerOff, start, awaitOneFleet)},
	{name: "seeds replaced", layout: layout{hosts: 4, doors: 3}, arrange: steps(emptySeeds((*lab.Host).Crash), awaitOneFleet)},
	{name: "fleet name only in the certificates", layout: layout{off: 1}, arrange: joinWithoutName},
	{name: "paused rollout", arrange: steps(picket("rollout", "pause", "ds/web"), updateWeb), note: `Paused`},
	{
		name: "OnDelete", note: `WaitingForDelete`,
		arrange: steps(picket("patch", "ds/web", "-p", `{"spec":{"updateStrategy":{"type":"OnDelete","rollingUpdate":null}}}`), updateWeb),
	},
	{
		name: "held canary", sample: true, note: `picket rollout promote`,
		arrange: steps(picket("annotate", "ds/web", "picket.io/waves=kubernetes.io/hostname=host-03", "picket.io/wave-soak=Hold"), updateWeb),
	},
	{
		name: "DaemonSet that matches no host", note: `(?i)no host`,
		arrange: picket("patch", "ds/web", "-p", `{"spec":{"template":{"spec":{"nodeSelector":{"gpu":"true"}}}}}`),
	},
	{name: "one container restart", arrange: steps(app{script: untilBroken + "rm /flags/broken; exit 1"}.run, breakApp, func(f *fleet) {
		f.awaitOutput(f.witness, `^1$`, "get", "pods", "-l", "app=app", "-o", "jsonpath={.items[0].status.containerStatuses[0].restartCount}")
	})},
	{name: "completed bare pod", arrange: barePod(`command: ["true"]`, "Succeeded")},
}

var updateWeb = picket("set", "env", "ds/web", "VERSION=2")

// otherPorts moves gossip to another port, and the API to a different port on each host.
func otherPorts(h *lab.Host, config map[string]any) {
	config["cluster.bind"] = fmt.Sprintf("%s:7000", h.Address)
	config["api.listen"] = fmt.Sprintf("%s:80%s", h.Address, strings.TrimPrefix(h.Name, "host-"))
	seeds := config["cluster.join"].([]string)
	for i, seed := range seeds {
		seeds[i] = strings.Replace(seed, ":9745", ":7000", 1)
	}
}

// deadSeed puts an unused address of the lab's network first in cluster.join.
func deadSeed(h *lab.Host, config map[string]any) {
	a := h.Address.As4()
	config["cluster.join"] = append([]string{fmt.Sprintf("%d.%d.%d.250:9745", a[0], a[1], a[2])}, config["cluster.join"].([]string)...)
}

// writeConstantly changes the Secret that all hosts use, several times a second, until the test ends.
func writeConstantly(f *fleet) {
	done := make(chan struct{})
	f.T.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for i := 0; ; i++ {
			_, err := f.Try(f.witness, "", "patch", "secret", "web", "-p", fmt.Sprintf(`{"stringData":{"token":"%d"}}`, i))
			if f.T.Context().Err() != nil {
				return
			}
			if err != nil {
				f.T.Error(err)
				return
			}
			time.Sleep(200 * time.Millisecond)
		}
	}()
}

// joinWithoutName runs the affected host as a fleet of one with a pod. Then it restarts the host with the fleet's certificates, but
// without cluster.name.
func joinWithoutName(f *fleet) {
	h := f.affected
	f.Must(os.RemoveAll(h.PKIDir()))
	f.Must(h.Configure(func(config map[string]any) {
		delete(config, "cluster.name")
		delete(config, "cluster.join")
		config["cluster.gossipKeys"] = ""
	}))
	start(f)
	f.Run(h, web, "apply", "-f", "-")
	f.Run(h, "", "rollout", "status", "ds/web")
	stop(f)
	f.Must(h.Certify(nil))
	f.Must(h.Configure(func(config map[string]any) { delete(config, "cluster.name") }))
	start(f)
	awaitOneFleet(f)
}
