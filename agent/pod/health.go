package pod

import (
	"context"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/sys/chans"
)

// A container with Docker's defaults has a health check in place of a readiness probe with a command. A readiness probe knows only two
// states. A health check also tells a container that is starting from one that is unhealthy, which need not be waited for.

// healthCheck is the health check of one attempt. It is saved in status.json.
type healthCheck struct {
	// Command has the syntax of a probe, in which $$ stands for $.
	Command  []string            `json:"command"`
	Schedule dockerlike.Schedule `json:"schedule"`
	// OfImage is set if the command is the image's HEALTHCHECK.
	OfImage bool `json:"ofImage,omitempty"`
}

// healthCheckOf returns the check of the attempt that an action creates; nil if it has none.
func (x *executor) healthCheckOf(ctx context.Context, a action) (*healthCheck, error) {
	probe := a.container.ReadinessProbe
	if !dockerlike.AppliesTo(x.pod, a.name) || (probe != nil && probe.Exec == nil) {
		return nil, nil
	}
	schedule, err := dockerlike.ScheduleOf(x.pod.Annotations)
	if err != nil {
		return nil, configError("%s: %w", dockerlike.AnnotationHealthCheck, err)
	}
	ofImage, err := x.cfg.Runtime.ImageHealthCheck(ctx, a.ref.Ref)
	if err != nil {
		return nil, err
	}

	check := &healthCheck{OfImage: probe == nil}
	switch {
	case probe != nil:
		check.Command = probe.Exec.Command
		schedule = schedule.Or(scheduleOfProbe(probe))
	case len(ofImage.Command) == 0, dockerlike.IgnoresImageCheck(x.pod.Annotations):
		return nil, nil
	default:
		for _, word := range ofImage.Command {
			check.Command = append(check.Command, strings.ReplaceAll(word, "$", "$$"))
		}
	}
	check.Schedule = schedule.Or(dockerlike.Schedule(ofImage.Schedule)).Or(dockerlike.DefaultSchedule)
	return check, nil
}

func scheduleOfProbe(p *corev1.Probe) dockerlike.Schedule {
	return dockerlike.Schedule{
		Interval:    secondsOr(p.PeriodSeconds, 0),
		Timeout:     secondsOr(p.TimeoutSeconds, 0),
		Retries:     p.FailureThreshold,
		StartPeriod: secondsOr(p.InitialDelaySeconds, 0),
	}
}

// readinessProbe returns the probe that decides whether the running attempt is ready; nil if there is none.
func (c *container) readinessProbe() *corev1.Probe {
	if c.health == nil {
		return c.spec.ReadinessProbe
	}
	schedule := c.health.Schedule
	return &corev1.Probe{
		ProbeHandler:     corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: c.health.Command}},
		PeriodSeconds:    dockerlike.Seconds(schedule.Interval),
		TimeoutSeconds:   dockerlike.Seconds(schedule.Timeout),
		SuccessThreshold: 1,
		FailureThreshold: schedule.Retries,
	}
}

// recordHealth follows the reports of a health check.
func (c *container) recordHealth(p probeReport, now time.Time) {
	switch {
	case p.passing:
		c.unhealthyAt = time.Time{}
	case c.health != nil && p.thresholdReached && c.unhealthyAt.IsZero():
		c.unhealthyAt = now
	}
}

// firstPause is the pause after the first check of a container. It doubles up to the start interval.
const firstPause = time.Second

// awaitHealth checks a starting container until it is healthy or unhealthy. ok is false if ctx is canceled first.
//
// It checks earlier and more often than Docker, so that an update does not wait for the interval. Only the failures of the checks that
// Docker would have made count.
func (p *prober) awaitHealth(ctx context.Context, x probeTask) (isHealthy, ok bool) {
	schedule := x.health.Schedule
	interval := secondsOr(x.probe.PeriodSeconds, 0)
	longestPause := max(min(schedule.StartInterval, interval), firstPause)
	countsAt := instant.Min(x.startedAt, time.Now()).Add(max(schedule.StartPeriod, interval)) // the clock may have been set back

	var failures int32
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		counts := !time.Now().Before(countsAt)
		result, err := p.runCheck(ctx, x)
		switch {
		case ctx.Err() != nil:
			return false, false
		case err == nil && !result.failed:
			p.report(probeReport{id: x.id, kind: x.kind, passing: true})
			return true, true
		case counts && err == nil:
			failures++
			p.report(probeReport{id: x.id, kind: x.kind, failed: true, output: result.output, thresholdReached: failures == schedule.Retries})
		}
		if failures == schedule.Retries {
			return false, true
		}

		if counts {
			countsAt = time.Now().Add(interval)
		}
		if !chans.Sleep(ctx, min(pause, time.Until(countsAt))) {
			return false, false
		}
	}
}

// unhealthyCondition returns the pod's condition dockerlike.PodUnhealthy; none if no container is unhealthy.
func (b statusBuilder) unhealthyCondition() []corev1.PodCondition {
	for _, c := range b.containers {
		if c.state == running && !c.unhealthyAt.IsZero() && b.stop == nil {
			return []corev1.PodCondition{{
				Type: dockerlike.PodUnhealthy, Status: corev1.ConditionTrue, ObservedGeneration: b.generation,
				LastTransitionTime: metav1.NewTime(c.unhealthyAt),
				Reason:             reasons.Unhealthy, Message: "container " + c.spec.Name + " fails its health check",
			}}
		}
	}
	return nil
}
