package dockerlike

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

const (
	// AnnotationHealthCheck changes the health check of a pod with Docker's defaults. It is NoHealthCheck, or a Schedule.
	AnnotationHealthCheck = "picket.io/healthcheck"
	// NoHealthCheck turns the image's HEALTHCHECK off.
	NoHealthCheck = "none"
)

// PodUnhealthy is the condition of a pod that Docker would call unhealthy. It exists only on the pod's host, and only while it is true.
const PodUnhealthy corev1.PodConditionType = "picket.io/Unhealthy"

// Schedule has the settings of a health check, apart from its command. A field that is zero is not set.
type Schedule struct {
	Interval      time.Duration `json:"interval,omitempty"`
	Timeout       time.Duration `json:"timeout,omitempty"`
	Retries       int32         `json:"retries,omitempty"`
	StartPeriod   time.Duration `json:"startPeriod,omitempty"`
	StartInterval time.Duration `json:"startInterval,omitempty"`
}

// DefaultSchedule has Docker's defaults.
var DefaultSchedule = Schedule{Interval: 30 * time.Second, Timeout: 30 * time.Second, Retries: 3, StartInterval: 5 * time.Second}

// Or returns the schedule with the values of other in the fields that are not set.
func (s Schedule) Or(other Schedule) Schedule {
	return Schedule{
		Interval:      cmp.Or(s.Interval, other.Interval),
		Timeout:       cmp.Or(s.Timeout, other.Timeout),
		Retries:       cmp.Or(s.Retries, other.Retries),
		StartPeriod:   cmp.Or(s.StartPeriod, other.StartPeriod),
		StartInterval: cmp.Or(s.StartInterval, other.StartInterval),
	}
}

// namedDuration is a field of a Schedule, with its name in the annotation.
type namedDuration struct {
	name  string
	value *time.Duration
}

func (s *Schedule) durations() []namedDuration {
	return []namedDuration{
		{"interval", &s.Interval},
		{"timeout", &s.Timeout},
		{"start-period", &s.StartPeriod},
		{"start-interval", &s.StartInterval},
	}
}

// String returns the value of AnnotationHealthCheck, such as "interval=10s,retries=5"; "" if nothing is set.
func (s Schedule) String() string {
	var items []string
	for _, d := range s.durations() {
		if *d.value != 0 {
			items = append(items, d.name+"="+d.value.String())
		}
	}
	if s.Retries != 0 {
		items = append(items, fmt.Sprint("retries=", s.Retries))
	}
	return strings.Join(items, ",")
}

// ScheduleOf returns the schedule in a pod's annotations.
func ScheduleOf(annotations map[string]string) (s Schedule, _ error) {
	if IgnoresImageCheck(annotations) {
		return s, nil
	}
	for _, item := range itemsOf(annotations, AnnotationHealthCheck) {
		if !s.set(item) {
			return Schedule{}, fmt.Errorf("cannot use %q; write %s, or positive values such as "+
				"interval=10s,timeout=5s,start-period=1m,start-interval=2s,retries=3", item, NoHealthCheck)
		}
	}
	return s, nil
}

// set sets a field from NAME=VALUE, and reports whether that is valid.
func (s *Schedule) set(item string) bool {
	name, text, _ := strings.Cut(item, "=")
	if name == "retries" {
		retries, err := strconv.ParseInt(text, 10, 32)
		s.Retries = int32(retries)
		return err == nil && retries > 0
	}
	for _, d := range s.durations() {
		if d.name == name {
			value, err := time.ParseDuration(text)
			*d.value = value
			return err == nil && value > 0
		}
	}
	return false
}

// IgnoresImageCheck reports whether the annotations turn the image's HEALTHCHECK off.
func IgnoresImageCheck(annotations map[string]string) bool {
	return annotations[AnnotationHealthCheck] == NoHealthCheck
}

// Seconds rounds a duration up to the whole seconds that a pod's fields have.
func Seconds(d time.Duration) int32 {
	return int32(min(math.Ceil(d.Seconds()), math.MaxInt32))
}
