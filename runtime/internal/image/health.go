package image

import (
	"math"
	"slices"
	"time"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
)

// HealthCheck is the HEALTHCHECK of an image.
type HealthCheck struct {
	// Command is empty if the image has no check.
	Command  []string
	Schedule HealthSchedule
}

// HealthSchedule has the other settings of a HEALTHCHECK. A field that is zero is not set.
type HealthSchedule struct {
	Interval, Timeout          time.Duration
	Retries                    int32
	StartPeriod, StartInterval time.Duration
}

// healthCheckOf reads the check from an image's configuration.
func healthCheckOf(config dockerspec.DockerOCIImageConfigExt) HealthCheck {
	h := config.Healthcheck
	if h == nil {
		return HealthCheck{}
	}
	check := HealthCheck{Schedule: HealthSchedule{
		Interval:      max(h.Interval, 0),
		Timeout:       max(h.Timeout, 0),
		Retries:       int32(min(max(h.Retries, 0), math.MaxInt32)),
		StartPeriod:   max(h.StartPeriod, 0),
		StartInterval: max(h.StartInterval, 0),
	}}

	shell := config.Shell
	if len(shell) == 0 {
		shell = []string{"/bin/sh", "-c"}
	}
	switch {
	case len(h.Test) < 2: // such as NONE
	case h.Test[0] == "CMD":
		check.Command = h.Test[1:]
	case h.Test[0] == "CMD-SHELL":
		check.Command = slices.Concat(shell, h.Test[1:])
	}
	return check
}
