package models

import (
	"math/rand/v2"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/protocol/stopped"
)

// firstStopSeed is the first seed whose user stops, starts and restarts the daemon on single hosts.
const firstStopSeed = 500000

const (
	bounceRestart axisValue = "a host restarts the daemon"
	bounceStop    axisValue = "a host stops the daemon, and starts it"
	bounceReboot  axisValue = "a host stops the daemon, reboots, and starts it"
)

// stopTime is how long a container may run after picket stop.
const stopTime = 3 * time.Second

func stopSeeds(n uint64) (seeds []uint64) {
	for i := range n {
		seeds = append(seeds, firstStopSeed+i)
	}
	return seeds
}

// addStops draws the sequence of a taint, because an update treats both hosts alike.
func (q *protectionSequence) addStops(r *rand.Rand) {
	q.usesStops = true
	q.addNodeEdits(r)
	for i := range q.changes {
		q.changes[i].bounce = drawFrom(r, "", bounceRestart, bounceStop, bounceReboot)
	}
}

// act runs the action on the host itself, as root does.
func (m *protectionRun) act(h *protectedHost, action stopped.Action) {
	m.Logf("%s on %s", action, h.name)
	if m.attempt != nil {
		delete(m.attempt.ids, h.name)
	}
	h.stoppedAt = time.Time{}
	if action == stopped.ActionStop {
		h.stoppedAt = time.Now()
	}

	_, _, err := h.Backend().ActOnDaemon(m.T.Context(), types.NamespacedName{Namespace: "default", Name: "web"}, action, "root")
	m.Must(err)
}

// stopOrStart takes the place of a taint and of its removal. A host without a pod has nothing to stop.
func (m *protectionRun) stopOrStart(h *protectedHost, stops bool) {
	switch {
	case !stops:
		h.tainted = false
		m.act(h, stopped.ActionStart)
	case h.id != "":
		h.tainted, h.excused = true, h.pod
		m.act(h, stopped.ActionStop)
	}
}

// bounce interrupts the daemon on a host that is no canary. The host must get the last good version back, and no other pod may change.
func (m *protectionRun) bounce(c protectedChange) {
	if c.bounce == "" || m.attempt == nil || len(m.isolated) > 0 {
		return
	}
	m.pass(settleTime)

	h := m.machines[c.pick%len(m.machines)]
	if m.attempt == nil || m.attempt.canaries[h.name] || h.id == "" || h.tainted || len(m.isolated) > 0 {
		return
	}
	if c.bounce == bounceRestart {
		m.act(h, stopped.ActionRestart)
		return
	}

	m.act(h, stopped.ActionStop)
	m.pass(2 * stopTime)
	if c.bounce == bounceReboot {
		m.reboot(h)
		m.pass(2 * stopTime)
	}
	m.act(h, stopped.ActionStart)
}

// checkStopped checks that no stopped daemon runs, whatever happens to its DaemonSet and to its host.
func (m *protectionRun) checkStopped() {
	for _, h := range m.machines {
		if !h.stoppedAt.IsZero() && h.id != "" && time.Since(h.stoppedAt) > stopTime {
			m.failf("Stopped: %s runs %v", h.name, h.sees)
		}
	}
}
