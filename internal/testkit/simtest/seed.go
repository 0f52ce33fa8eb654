package simtest

import (
	"flag"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"

	"pgregory.net/rapid"

	"github.com/picketd/picket/internal/testkit/longtest"
)

// Seed returns the seed of a random test, and logs it. It is PICKET_SEED if that is set, a new seed in a soak, and otherwise 1.
func Seed(t *testing.T) uint64 {
	t.Helper()
	seed := uint64(1)
	if text := os.Getenv("PICKET_SEED"); text != "" {
		var err error
		seed, err = strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("PICKET_SEED must be a number: %v", err)
		}
	} else if longtest.Soak() {
		seed = rand.Uint64()
	}
	t.Logf("PICKET_SEED=%d", seed)
	return seed
}

// Check is rapid.Check with Seed, unless -rapid.seed or RAPID_SEED has selected a seed. The test cannot be parallel.
func Check(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	if seed := flag.Lookup("rapid.seed").Value; seed.String() == "0" {
		_ = seed.Set(strconv.FormatUint(Seed(t), 10)) // it accepts every uint64
		defer func() { _ = seed.Set("0") }()
	}
	rapid.Check(t, property)
}
