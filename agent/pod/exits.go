package pod

import (
	"context"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/protocol/exits"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/chans"
)

// Exit is the end of one attempt of a container.
type Exit struct {
	exits.Exit
	ID      string // of the container. An exit is reported again if its cause changes
	Attempt int
}

// cleanStopSignals may end a process that stops cleanly. They are systemd's, and SIGQUIT, which is the stop signal of some images.
var cleanStopSignals = []string{"SIGHUP", "SIGINT", "SIGQUIT", "SIGPIPE", "SIGTERM"}

// noteExit queues the exit in c.terminated. It omits debug containers, and init containers that have done their work.
func (m *machine) noteExit(c *container) {
	t := c.terminated
	if c.role == roleEphemeral || (c.role == roleInit && t.ExitCode == 0) {
		return
	}

	e := Exit{ID: c.id, Attempt: c.attempt}
	e.Container, e.Pod = c.spec.Name, m.pod.Name
	e.Started, e.Time = t.StartedAt.UTC(), t.FinishedAt.UTC()
	e.Code = t.ExitCode
	switch {
	case t.Reason == reasons.Unknown:
		e.Cause = exits.Lost
	case c.kill != nil:
		e.Cause, e.Request = causeOfStop(c, t.ExitCode, c.kill.killSent), c.kill.request
	case t.Reason == reasons.OOMKilled:
		e.Cause = exits.OOMKilled
	default:
		e.Cause = exits.Exited
	}
	c.lastExit = e
	m.exits = append(m.exits, e)
}

// causeOfStop judges the exit of a container that was asked to stop.
func causeOfStop(c *container, code int32, killSent bool) exits.Cause {
	signal := exits.SignalOf(code)
	switch {
	case killSent && signal == "SIGKILL":
		return exits.StopKilled
	case code == 0, slices.Contains(cleanStopSignals, signal), signal != "" && signal == stopSignal(c.spec):
		return exits.Stopped
	}
	return exits.StopCrashed
}

// noteLateOOM corrects the cause of an exit that has been noted.
func (m *machine) noteLateOOM(id string) {
	for _, c := range m.containers {
		if c.lastExit.ID == id && c.lastExit.Cause == exits.Exited {
			c.lastExit.Cause = exits.OOMKilled
			m.exits = append(m.exits, c.lastExit)
		}
	}
}

// blameEarlierStop corrects the exits that adoption has found in a pod which an earlier agent was stopping. Nothing records who has
// sent a SIGKILL, so such an exit is reported with its code.
func (m *machine) blameEarlierStop(stop Stop) {
	for i, e := range m.exits {
		if e.Cause == exits.Exited {
			m.exits[i].Cause = causeOfStop(m.byName(e.Container), e.Code, false)
			m.exits[i].Request = stop.Reason
		}
	}
}

// publishExits reports the new exits, and has them recorded on a goroutine, one batch at a time.
func (p *publisher) publishExits(ctx context.Context, m *machine) {
	w := p.worker
	for _, e := range m.exits {
		e.RevisionHash = w.exec.latest.Load().Labels[appsv1.ControllerRevisionHashLabelKey]
		if m.stop != nil && e.IsUncleanStop() && w.cfg.OnUncleanStop != nil {
			w.cfg.OnUncleanStop(string(w.pod.UID), e.Outcome)
		}
		if w.cfg.RecordExit != nil {
			p.unrecorded = append(p.unrecorded, e)
		}
	}
	m.exits = nil
	if p.recording || len(p.unrecorded) == 0 {
		return
	}

	batch := p.unrecorded
	p.unrecorded, p.recording = nil, true
	go func() {
		w.recordExits(ctx, batch)
		w.post(func(*machine, time.Time) { p.recording = false })
	}()
}

const (
	// flushDelay postpones the flush of a log. The flush deletes the container's task, which would slow down the start of its successor.
	flushDelay = 250 * time.Millisecond
	// flushTimeout is how long the record of an exit waits for the last line of the log.
	flushTimeout = time.Second
)

// recordExits records exits at once, and again when their logs are complete. The end of ctx only shortens the delay, because the exits of
// a shutdown must be kept.
func (w *Worker) recordExits(ctx context.Context, batch []Exit) {
	for _, e := range batch {
		w.cfg.RecordExit(w.pod, e)
	}
	if w.cfg.FlushLog == nil {
		return
	}

	chans.Sleep(ctx, flushDelay)

	for _, e := range batch {
		flush, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
		_ = w.cfg.FlushLog(flush, e.ID) // at worst, the record lacks the last line
		cancel()
		w.cfg.RecordExit(w.pod, e)
	}
}
