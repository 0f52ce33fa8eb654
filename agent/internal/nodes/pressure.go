package nodes

import (
	"time"

	corev1 "k8s.io/api/core/v1"
)

// Pressure is one of the Node conditions that report that a resource of the host runs short.
type Pressure int

const (
	memoryPressure Pressure = iota
	DiskPressure
	PIDPressure
	pressureKinds
)

// PressureNames are the names that the kubelet uses, so that people find what they know from Kubernetes.
var PressureNames = [pressureKinds]struct {
	Condition               corev1.NodeConditionType
	taint                   string // NoSchedule, while the condition is true
	shortText, enoughText   reasonText
	ShortEvent, EnoughEvent string
}{
	memoryPressure: {
		corev1.NodeMemoryPressure, corev1.TaintNodeMemoryPressure,
		reasonText{"KubeletHasInsufficientMemory", "kubelet has insufficient memory available"},
		reasonText{"KubeletHasSufficientMemory", "kubelet has sufficient memory available"},
		"NodeHasInsufficientMemory", "NodeHasSufficientMemory",
	},
	DiskPressure: {
		corev1.NodeDiskPressure, corev1.TaintNodeDiskPressure,
		reasonText{"KubeletHasDiskPressure", "kubelet has disk pressure"},
		reasonText{"KubeletHasNoDiskPressure", "kubelet has no disk pressure"},
		"NodeHasDiskPressure", "NodeHasNoDiskPressure",
	},
	PIDPressure: {
		corev1.NodePIDPressure, corev1.TaintNodePIDPressure,
		reasonText{"KubeletHasInsufficientPID", "kubelet has insufficient PID available"},
		reasonText{"KubeletHasSufficientPID", "kubelet has sufficient PID available"},
		"NodeHasInsufficientPID", "NodeHasSufficientPID",
	},
}

type reasonText struct{ reason, message string }

// PressureTransition is how long a shortage must be over before its condition becomes false.
const PressureTransition = 5 * time.Minute

// Shortages records when each resource last ran short. A condition becomes true at once, and false when the shortage has been over for
// PressureTransition.
type Shortages struct {
	Thresholds Thresholds
	last       [pressureKinds]time.Time
}

func (s *Shortages) Update(short [pressureKinds]bool, now time.Time) (conditions [pressureKinds]bool) {
	for p := range s.last {
		if short[p] || s.last[p].After(now) { // the clock was set back
			s.last[p] = now
		}
		if short[p] {
			conditions[p] = true
			continue
		}
		conditions[p] = !s.last[p].IsZero() && now.Sub(s.last[p]) < PressureTransition
	}
	return conditions
}
