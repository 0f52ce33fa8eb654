// Package longtest keeps large simulations out of a plain `go test ./...`. They run whenever -run selects them, as in `make test`.
package longtest

import (
	"flag"
	"testing"
)

// Enabled reports whether the large simulations run.
func Enabled() bool { return flag.Lookup("test.run").Value.String() != "" }

// SkipUnlessEnabled marks the calling test as a large simulation.
func SkipUnlessEnabled(t *testing.T) {
	t.Helper()
	if !Enabled() {
		t.Skip("a large simulation: select it with -run, or use make test")
	}
}
