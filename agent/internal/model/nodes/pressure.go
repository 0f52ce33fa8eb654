package nodes

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// Pressure is a Node condition that reports that a resource of the host is low.
type Pressure int

const (
	memoryPressure Pressure = iota
	DiskPressure
	pidPressure
	pressureKinds
)

// PressureNames are the kubelet's names for each Pressure.
var PressureNames = [pressureKinds]struct {
	Condition               corev1.NodeConditionType
	taint                   string // NoSchedule, while the condition is true
	shortText, enoughText   reasonText
	ShortEvent, EnoughEvent string
}{
	memoryPressure: {
		condition.MemoryPressure.Type, corev1.TaintNodeMemoryPressure,
		reasonText{reasons.KubeletHasInsufficientMemory, "kubelet has insufficient memory available"},
		reasonText{reasons.KubeletHasSufficientMemory, "kubelet has sufficient memory available"},
		reasons.NodeHasInsufficientMemory, reasons.NodeHasSufficientMemory,
	},
	DiskPressure: {
		condition.DiskPressure.Type, corev1.TaintNodeDiskPressure,
		reasonText{reasons.KubeletHasDiskPressure, "kubelet has disk pressure"},
		reasonText{reasons.KubeletHasNoDiskPressure, "kubelet has no disk pressure"},
		reasons.NodeHasDiskPressure, reasons.NodeHasNoDiskPressure,
	},
	pidPressure: {
		condition.PIDPressure.Type, corev1.TaintNodePIDPressure,
		reasonText{reasons.KubeletHasInsufficientPID, "kubelet has insufficient PID available"},
		reasonText{reasons.KubeletHasSufficientPID, "kubelet has sufficient PID available"},
		reasons.NodeHasInsufficientPID, reasons.NodeHasSufficientPID,
	},
}

type reasonText struct{ reason, message string }

// A condition becomes false when the shortage has been over for one of these times. A repair is visible soon, and recurring shortages do
// not flap.
const (
	firstTransition = 30 * time.Second
	// pressureTransition applies to a shortage that began less than pressureTransition after the previous shortage.
	pressureTransition = 5 * time.Minute
)

// PressureLevel is the state of one resource.
type PressureLevel uint8

// These are the levels.
const (
	Sufficient PressureLevel = iota // the condition is false
	Short                           // the resource is below its threshold
	Recovering                      // the shortage has ended, but the condition is still true
)

// PressureSample is one measurement of all resources.
type PressureSample struct {
	At     time.Time
	Levels [pressureKinds]PressureLevel
}

// Shortages records when each resource was last low. A condition becomes true immediately, and false after the transition time.
type Shortages struct {
	Thresholds Thresholds
	of         [pressureKinds]shortage
}

type shortage struct {
	last      time.Time // zero if there was none
	ongoing   bool
	recurring bool
}

// Update records a measurement and returns which conditions are true.
func (s *Shortages) Update(short [pressureKinds]bool, now time.Time) (conditions [pressureKinds]bool) {
	for p := range s.of {
		conditions[p] = s.of[p].update(short[p], now)
	}
	return conditions
}

// NewPressureSample combines the argument and the result of Shortages.Update.
func NewPressureSample(short, conditions [pressureKinds]bool, now time.Time) PressureSample {
	sample := PressureSample{At: now}
	for p := range sample.Levels {
		switch {
		case short[p]:
			sample.Levels[p] = Short
		case conditions[p]:
			sample.Levels[p] = Recovering
		}
	}
	return sample
}

func (s *shortage) update(short bool, now time.Time) bool {
	if short && !s.ongoing {
		s.recurring = now.Sub(s.last) < pressureTransition
	}
	s.ongoing = short
	if short || s.last.After(now) { // the clock was set back
		s.last = now
	}
	if s.recurring {
		return now.Sub(s.last) < pressureTransition
	}
	return now.Sub(s.last) < firstTransition
}
