package dashboard

import (
	"fmt"
	"slices"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// isShown reports whether users see a wave. A wave without hosts, as a percentage is in a small fleet, matters only if the update is stuck
// in it.
func isShown(w whyinfo.Wave) bool { return w.Hosts > 0 || w.State == whyinfo.WaveStuck }

// shownWaves returns the waves that users see. Pages number them by their position in the result.
func shownWaves(all []whyinfo.Wave) (shown []whyinfo.Wave) {
	for _, w := range all {
		if isShown(w) {
			shown = append(shown, w)
		}
	}
	return shown
}

// promotableWave returns the index of the wave that a promotion ends. ok is false if no wave is in progress, or only the last wave.
func promotableWave(all []whyinfo.Wave) (index int, ok bool) {
	begun := []string{whyinfo.WaveOpen, reasons.Soaking, reasons.Held, whyinfo.WaveStuck}
	index = slices.IndexFunc(all, func(w whyinfo.Wave) bool { return slices.Contains(begun, w.State) })
	return index, index >= 0 && index < len(all)-1
}

// describeWave returns a text such as "wave 2 of 3 (zone=b)", with the number that pages show.
func describeWave(all []whyinfo.Wave, index int) string {
	wave := all[index]
	total := len(shownWaves(all))
	if total < 2 || !isShown(wave) {
		return fmt.Sprintf("the current wave (%s)", wave.Selector)
	}
	return fmt.Sprintf("wave %d of %d (%s)", len(shownWaves(all[:index+1])), total, wave.Selector)
}
