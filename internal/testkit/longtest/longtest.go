// Package longtest selects the tier of tests. A plain `go test` runs the quick tests. PICKET_LONG=1 adds the large simulations, as in
// `make fleet-test`. PICKET_SOAK=1 also adds the long campaigns, as in `make soak`. PICKET_GATE=1 selects the smaller samples of the gate,
// `.ci/run`.
package longtest

import (
	"os"
	"testing"
)

// Enabled reports whether the large simulations run.
func Enabled() bool { return os.Getenv("PICKET_LONG") != "" || Soak() }

// Soak reports whether the long campaigns run.
func Soak() bool { return os.Getenv("PICKET_SOAK") != "" }

// Gate reports whether the gate runs the test. A test that is part of the gate may then leave its expensive cases to `.ci/run --full`.
func Gate() bool { return os.Getenv("PICKET_GATE") != "" }

// Size returns the size of a campaign, such as its number of hosts or rounds: sample, or full in `make soak`.
func Size[T any](sample, full T) T {
	if Soak() {
		return full
	}
	return sample
}

// SkipUnlessEnabled marks the calling test as a large simulation. The test also runs if PICKET_SEED asks for a replay, because a skipped
// replay would look like a fixed failure.
func SkipUnlessEnabled(t *testing.T) {
	t.Helper()
	if !Enabled() && os.Getenv("PICKET_SEED") == "" {
		t.Skip("a large simulation: set PICKET_LONG=1, or use make fleet-test")
	}
}

// SkipUnlessSoak marks the calling test as a long campaign.
func SkipUnlessSoak(t *testing.T) {
	t.Helper()
	if !Soak() {
		t.Skip("a long campaign: set PICKET_SOAK=1, or use make soak")
	}
}

// SkipIfShort marks a quick test that is slow with the race detector. `make race` leaves it to `make soak`, unless it is selected by name.
func SkipIfShort(t testing.TB) {
	t.Helper()
	if testing.Short() && !Enabled() {
		t.Skip("slow with the race detector: omit -short, or use make soak")
	}
}
