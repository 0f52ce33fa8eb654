package daemonset

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"

	"github.com/picketd/picket/internal/spec/protect"
)

const (
	hold = "Hold"
	// maxWaves limits how many selectors there are.
	maxWaves = 100
)

// Wave is one group of hosts that an update reaches together.
type Wave struct {
	Selector string // as the user wrote it; "" for the last wave, which has all other hosts
	Soak     time.Duration
	Hold     bool

	selects labels.Selector // nil for a percentage
	share   protect.Share
}

// matches reports whether a host belongs to the wave, unless it belongs to an earlier wave.
func (w Wave) matches(node labels.Set) bool {
	if w.share.Percent > 0 {
		return w.share.Includes(node[corev1.LabelHostname])
	}
	return w.selects.Matches(node)
}

// isGate reports whether the wave delays the next one, for a soak time or until a promotion.
func (w Wave) isGate() bool { return w.Hold || w.Soak > 0 }

// WavesOf returns the waves of a DaemonSet, including the implicit last wave; nil if it has no waves.
func WavesOf(ds *appsv1.DaemonSet) []Wave {
	text := protect.Get(ds.Annotations, protect.Waves)
	if text == "" || isOnDelete(ds) {
		return nil
	}
	waves, err := ParseWaves(text)
	if err != nil {
		return nil // no DaemonSet is stored with such a value
	}
	if waves[0].share.Hosts > 0 {
		if named, err := labels.NewRequirement(corev1.LabelHostname, selection.In, protect.CopyOf(ds.Annotations).Canaries); err == nil {
			waves[0].selects = labels.NewSelector().Add(*named) // otherwise no door has found a canary yet
		}
	}
	soaks, _ := ParseWaveSoak(protect.Get(ds.Annotations, protect.WaveSoak))
	for i := range waves {
		if len(soaks) > 0 {
			soak := soaks[min(i, len(soaks)-1)]
			waves[i].Soak, waves[i].Hold = soak.Soak, soak.Hold
		}
	}
	waves[0].Hold = waves[0].Hold || protect.PlacementOf(ds.Annotations).Removes != ""
	return append(waves, Wave{selects: labels.Everything()})
}

// ParseWaves parses the value of protect.Waves. The result does not include the implicit last wave.
func ParseWaves(text string) ([]Wave, error) {
	var waves []Wave
	for part := range strings.SplitSeq(strings.TrimSuffix(strings.TrimSpace(text), ";"), ";") {
		wave, err := parseWave(strings.TrimSpace(part), waves)
		if err != nil {
			return nil, err
		}
		waves = append(waves, wave)
	}
	if len(waves) > maxWaves {
		return nil, fmt.Errorf("has %d selectors, but the limit is %d", len(waves), maxWaves)
	}
	return waves, nil
}

func parseWave(text string, earlier []Wave) (Wave, error) {
	share, err := protect.ParseShare(text)
	includes := func(w Wave) bool { return w.share.Percent >= share.Percent }
	switch {
	case err != nil:
		return Wave{}, err
	case text == "":
		return Wave{}, errors.New(`must be label selectors, separated by ";", such as "canary=true; topology.kubernetes.io/zone=a"`)
	case share.Hosts > 0 && len(earlier) > 0:
		return Wave{}, fmt.Errorf(`%q can only be the first wave: use a percentage, such as "10%%", or a label selector`, text)
	case share.Hosts > 0:
		return Wave{Selector: text, selects: labels.Nothing(), share: share}, nil
	case share.Percent > 0 && slices.ContainsFunc(earlier, includes):
		return Wave{}, fmt.Errorf(`%q has no hosts, because a percentage includes the earlier percentages: let them grow, as in "10%%; 50%%"`, text)
	case share.Percent > 0:
		return Wave{Selector: text, share: share}, nil
	}
	selects, err := labels.Parse(text)
	if err != nil {
		return Wave{}, fmt.Errorf("%q is not a valid label selector: %w", text, err)
	}
	return Wave{Selector: text, selects: selects}, nil
}

// ParseWaveSoak parses the value of protect.WaveSoak into waves that have only Soak and Hold set.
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
		if w.matches(node) {
			return uint(i + 1)
		}
	}
	return uint(len(waves))
}
