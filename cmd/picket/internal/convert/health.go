package convert

import (
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/spec/protect"
)

// convertHealthCheck turns a command into a readiness probe, because Docker does not restart an unhealthy container either. The settings
// that such a probe cannot hold go into an annotation. Without a command, the annotation has all of them, and they apply to the image's check.
func (c *converter) convertHealthCheck() {
	h := ptr.Deref(c.service.HealthCheck, types.HealthCheckConfig{})
	if h.Disable || slices.Equal(h.Test, []string{"NONE"}) {
		c.template.Annotations[dockerlike.AnnotationHealthCheck] = dockerlike.NoHealthCheck
		return
	}

	schedule := dockerlike.Schedule{
		Interval:      time.Duration(ptr.Deref(h.Interval, 0)),
		Timeout:       time.Duration(ptr.Deref(h.Timeout, 0)),
		Retries:       int32(min(ptr.Deref(h.Retries, 0), math.MaxInt32)),
		StartPeriod:   time.Duration(ptr.Deref(h.StartPeriod, 0)),
		StartInterval: time.Duration(ptr.Deref(h.StartInterval, 0)),
	}
	c.allowStartPeriod(schedule.StartPeriod)
	if len(h.Test) > 1 {
		c.container.ReadinessProbe = c.probeOf(h.Test, schedule.Or(dockerlike.DefaultSchedule))
		schedule = dockerlike.Schedule{StartPeriod: schedule.StartPeriod, StartInterval: schedule.StartInterval}
	}
	if text := schedule.String(); text != "" {
		c.template.Annotations[dockerlike.AnnotationHealthCheck] = text
	}
}

// probeOf returns the probe for a test, which begins with CMD or CMD-SHELL.
func (c *converter) probeOf(test []string, schedule dockerlike.Schedule) *corev1.Probe {
	var command []string
	if test[0] == "CMD-SHELL" {
		command = []string{"/bin/sh", "-c"}
	}
	for _, word := range test[1:] {
		command = append(command, literal(word))
		c.expose("healthcheck", word, c.variablesOf("", word))
	}

	probe := &corev1.Probe{
		ProbeHandler:   corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: command}},
		PeriodSeconds:  dockerlike.Seconds(schedule.Interval),
		TimeoutSeconds: dockerlike.Seconds(schedule.Timeout),
	}
	if schedule.Retries != dockerlike.DefaultSchedule.Retries { // that is also the default of a probe
		probe.FailureThreshold = schedule.Retries
	}
	return probe
}

// allowStartPeriod gives an update the time that the start may take.
func (c *converter) allowStartPeriod(period time.Duration) {
	deadline := protect.ProgressDeadline(nil)
	if period+dockerlike.DefaultSchedule.Interval > deadline {
		c.annotations[protect.Deadline] = strconv.Itoa(int(dockerlike.Seconds(period + deadline)))
	}
}
