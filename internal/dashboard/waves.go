package dashboard

import (
	"fmt"
	"slices"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// promotableWave returns the index of the wave that a promotion ends. ok is false if no wave is in progress, or only the last wave.
func promotableWave(all []whyinfo.Wave) (index int, ok bool) {
	begun := []string{whyinfo.WaveOpen, reasons.Soaking, reasons.Held, whyinfo.WaveStuck}
	index = slices.IndexFunc(all, func(w whyinfo.Wave) bool { return slices.Contains(begun, w.State) })
	return index, index >= 0 && index < len(all)-1
}

// describeWave returns a text such as "wave 2 of 3 (zone=b)", with the number that pages show.
func describeWave(all []whyinfo.Wave, index int) string {
	wave := all[index]
	total := len(whyinfo.WithHosts(all))
	if total < 2 {
		return fmt.Sprintf("the only wave (%s)", wave.Selector)
	}
	return fmt.Sprintf("wave %d of %d (%s)", len(whyinfo.WithHosts(all[:index+1])), total, wave.Selector)
}
