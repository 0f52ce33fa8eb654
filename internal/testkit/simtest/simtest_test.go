package simtest

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestHangPrintsGoroutines(t *testing.T) {
	if os.Getenv("PICKET_TEST_HANG") != "" {
		var mu sync.Mutex
		mu.Lock()
		runWithin(t, time.Second, func(*testing.T) { mu.Lock() })
	}
	t.Setenv("PICKET_TEST_HANG", "1")
	out, err := exec.CommandContext(t.Context(), os.Args[0], "-test.run="+t.Name(), "-test.timeout=1m").CombinedOutput()
	if text := string(out); err == nil || !strings.Contains(text, t.Name()+" has not finished") || !strings.Contains(text, "simtest_test.go") {
		t.Errorf("%v: %s", err, out)
	}
}

func TestOnlyASoakDrawsNewValues(t *testing.T) {
	draw := func() (values []int) {
		Check(t, func(t *rapid.T) { values = append(values, rapid.Int().Draw(t, "value")) })
		return values
	}
	for _, c := range []struct {
		soak, seed string
		same       bool
	}{{"", "", true}, {"1", "", false}, {"1", "7", true}} {
		t.Setenv("PICKET_SOAK", c.soak)
		t.Setenv("PICKET_SEED", c.seed)
		if first, second := draw(), draw(); slices.Equal(first, second) != c.same {
			t.Errorf("%+v: drew %v, then %v", c, first, second)
		}
	}
}
