package daemonset

import (
	"errors"
	"fmt"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/labels"
)

const (
	// AnnotationWaves lists label selectors, separated by ";", for updating one group of hosts after another. A host belongs to the first
	// selector that matches; all other hosts are the last wave.
	AnnotationWaves = "picket.io/waves"
	// AnnotationWaveSoak is how long a wave's pods must be available before the next wave begins: one duration per wave, separated by ",".
	// The last duration applies to all remaining waves. A wave with the value Hold waits for a promotion.
	AnnotationWaveSoak = "picket.io/wave-soak"

	hold = "Hold"
	// maxWaves limits how many selectors there are.
	maxWaves = 100
)

// Wave is one group of hosts that an update reaches together.
type Wave struct {
	Selector string // as the user wrote it; "" for the last wave, which has all other hosts
	Soak     time.Duration
	Hold     bool

	selects labels.Selector
}

// isGate reports whether the wave delays the next one, for a soak time or until a promotion.
func (w Wave) isGate() bool { return w.Hold || w.Soak > 0 }

// WavesOf returns the waves of a DaemonSet, including the implicit last wave; nil if it has no waves.
func WavesOf(ds *appsv1.DaemonSet) []Wave {
	if ds.Annotations[AnnotationWaves] == "" || isOnDelete(ds) {
		return nil
	}
	waves, err := ParseWaves(ds.Annotations[AnnotationWaves])
	if err != nil {
		return nil // no DaemonSet is stored with such a value
	}
	soaks, _ := ParseWaveSoak(ds.Annotations[AnnotationWaveSoak])
	for i := range waves {
		if len(soaks) > 0 {
			soak := soaks[min(i, len(soaks)-1)]
			waves[i].Soak, waves[i].Hold = soak.Soak, soak.Hold
		}
	}
	return append(waves, Wave{selects: labels.Everything()})
}

// ParseWaves parses the value of AnnotationWaves. The result does not include the implicit last wave.
func ParseWaves(text string) ([]Wave, error) {
	var waves []Wave
	for part := range strings.SplitSeq(strings.TrimSuffix(strings.TrimSpace(text), ";"), ";") {
		part = strings.TrimSpace(part)
		selects, err := labels.Parse(part)
		switch {
		case part == "":
			return nil, errors.New(`must be label selectors, separated by ";", such as "canary=true; topology.kubernetes.io/zone=a"`)
		case err != nil:
			return nil, fmt.Errorf("%q is not a valid label selector: %w", part, err)
		}
		waves = append(waves, Wave{Selector: part, selects: selects})
	}
	if len(waves) > maxWaves {
		return nil, fmt.Errorf("has %d selectors, but the limit is %d", len(waves), maxWaves)
	}
	return waves, nil
}

// ParseWaveSoak parses the value of AnnotationWaveSoak into waves that have only Soak and Hold set.
func ParseWaveSoak(text string) ([]Wave, error) {
	if text == "" {
		return nil, nil
	}
	var waves []Wave
	for part := range strings.SplitSeq(text, ",") {
		part = strings.TrimSpace(part)
		if strings.EqualFold(part, hold) {
			waves = append(waves, Wave{Hold: true})
			continue
		}
		soak, err := time.ParseDuration(part)
		if err != nil || soak < 0 {
			return nil, fmt.Errorf(`%q is not a duration: specify a duration or Hold for each wave, separated by ",", such as "10m" or "Hold, 1h"`, part)
		}
		waves = append(waves, Wave{Soak: soak})
	}
	return waves, nil
}

// WaveOf returns the number of a host's wave, from 1; 0 if there are no waves.
func WaveOf(waves []Wave, node labels.Set) uint {
	for i, w := range waves {
		if w.selects.Matches(node) {
			return uint(i + 1)
		}
	}
	return uint(len(waves))
}
