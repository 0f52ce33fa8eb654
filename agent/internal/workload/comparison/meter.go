package comparison

import (
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/runtime"
)

const (
	// usageInterval is the longest time between two readings of CPU and memory, which cost much more than a reading of the traffic.
	usageInterval = 10 * time.Minute
	// One reading of a container's log covers at most its last maxLines lines and maxBytes bytes, and takes at most readTimeout.
	maxLines    = 2000
	maxBytes    = 4 << 20
	readTimeout = 5 * time.Second
)

// meter measures one pod.
type meter struct {
	anomaly.Activity
	env     *core.Env
	podLogs string

	subject subject
	pod     *corev1.Pod // as it was last seen; nil if it has not been seen
	counter runtime.SentCounter
	// emptyLogs are the paths of the logs that were empty when they were last seen. Such a log may be removed together with its pod.
	emptyLogs []string
	// since and measured are the times of the first and the last measurement.
	since, measured, nextUsage time.Time
}

func (m *meter) measure(ctx context.Context, s subject) {
	now := m.env.Now()
	m.subject, m.measured = s, now
	if p, ok := m.env.Cache.Get(pods.Resource, s.owner.Namespace, s.podName); ok {
		m.pod = p.(*corev1.Pod)
	}
	if m.pod == nil || m.pod.Status.Phase != corev1.PodRunning {
		return
	}
	m.noteEmptyLogs()
	if err := m.readTraffic(now); err != nil {
		m.Traffic = anomaly.Traffic{Problem: err.Error()}
	}
	if s.phase == phaseCompared || !now.Before(m.nextUsage) {
		m.readUsage(ctx, now)
		// The first readings show only the start of the pod, so the pause grows with its age.
		age := now.Sub(m.created())
		pause := max(4*age, 2*anomaly.Interval)
		m.nextUsage = now.Add(min(pause, usageInterval))
	}
}

func (m *meter) created() time.Time {
	if m.pod == nil {
		return m.since
	}
	return m.pod.CreationTimestamp.Time
}

func (m *meter) readTraffic(now time.Time) (err error) {
	if m.counter == nil {
		m.counter, err = m.env.Runtime.CountSent(string(m.subject.pod))
		if err != nil {
			return err
		}
	}
	bytes, err := m.counter.Bytes()
	m.Traffic.Add(anomaly.Sample{At: now, Bytes: bytes})
	return err
}

// readUsage keeps the last values if a container cannot be measured.
func (m *meter) readUsage(ctx context.Context, now time.Time) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	ages := map[string]time.Duration{}
	for _, c := range pods.ContainerStatuses(m.pod) {
		if c.State.Running != nil {
			ages[pod.ContainerID(c.ContainerID)] = max(now.Sub(c.State.Running.StartedAt.Time), time.Second)
		}
	}
	all, err := m.env.Runtime.BasicUsage(ctx, slices.Collect(maps.Keys(ages)))
	if err != nil || len(all) == 0 {
		return
	}
	var cores, bytes float64
	for id, u := range all {
		cores += u.CPUUsage.Seconds() / ages[id].Seconds()
		bytes += float64(u.MemoryWorking)
	}
	m.CPU, m.Memory = &cores, &bytes
}

// conclude returns the activity of a pod that was replaced. It ends with the last measurement, so the errors of a shutdown do not count.
func (m *meter) conclude(ctx context.Context) anomaly.Activity {
	m.Log = anomaly.Log{}
	m.readLogs(ctx, m.measured)
	return m.Activity
}

// readLogs adds the lines of all containers from the last reading until a time.
func (m *meter) readLogs(ctx context.Context, until time.Time) {
	if m.pod == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	var errs []error
	for path, started := range m.runningLogs {
		if m.Log.To.IsZero() {
			m.Log.From = instant.Max(m.Log.From, started)
		}
		err := addLines(ctx, &m.Log, path, until)
		if !errors.Is(err, runtime.ErrNotFound) || !slices.Contains(m.emptyLogs, path) {
			errs = append(errs, err)
		}
	}
	m.Log.Advance(until)
	m.Log.Problem = ""
	if err := errors.Join(errs...); err != nil {
		m.Log.Problem = "cannot read the output: " + err.Error()
	}
}

// runningLogs yields the path of each running container's log, with the time of its start.
func (m *meter) runningLogs(yield func(path string, started time.Time) bool) {
	for _, c := range pods.ContainerStatuses(m.pod) {
		attempt, ok := pod.Attempt(m.pod, &c, c.ContainerID)
		if !ok || c.State.Running == nil {
			continue
		}
		if !yield(pod.LogPath(m.podLogs, m.pod, c.Name, attempt), c.State.Running.StartedAt.Time) {
			return
		}
	}
}

// noteEmptyLogs keeps what it knows of a log that is gone, because the last measurement can follow the removal of the pod.
func (m *meter) noteEmptyLogs() {
	var empty []string
	for path := range m.runningLogs {
		isEmpty := slices.Contains(m.emptyLogs, path)
		if info, err := os.Stat(path); err == nil {
			isEmpty = info.Size() == 0
		}
		if isEmpty {
			empty = append(empty, path)
		}
	}
	m.emptyLogs = empty
}

// addLines adds the new lines of a file. If the first reading gets only a part of them, the log begins later. If a later reading does, the
// rate of errors is too low, which raises no alarm.
func addLines(ctx context.Context, log *anomaly.Log, path string, until time.Time) error {
	var text strings.Builder
	options := runtime.LogOptions{Timestamps: true, Since: instant.Max(log.To, until.Add(-anomaly.Retention)), TailLines: maxLines, LimitBytes: maxBytes}
	if err := runtime.ReadLog(ctx, path, options, &text); err != nil {
		return err
	}
	isCut := log.To.IsZero() && strings.Count(text.String(), "\n") >= maxLines
	for line := range strings.Lines(text.String()) {
		stamp, line, _ := strings.Cut(line, " ")
		at, err := time.Parse(time.RFC3339Nano, stamp)
		if isCut {
			log.From, isCut = instant.Max(log.From, at), false
		}
		if err == nil && at.Before(until) {
			log.Add(at, line)
		}
	}
	return nil
}

// close may be called on nil.
func (m *meter) close() {
	if m != nil && m.counter != nil {
		_ = m.counter.Close() // it only releases descriptors
	}
}
