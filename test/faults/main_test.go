//go:build realhost

package faults

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/picketd/picket/internal/testkit/fleetlimit"
)

var (
	// summary has the result of each row, by the name of its test.
	summary   = map[string]string{}
	summaryMu sync.Mutex
)

func TestMain(m *testing.M) {
	code := m.Run()
	for _, name := range slices.Sorted(maps.Keys(summary)) {
		fmt.Printf("%-62s %s\n", name, summary[name])
	}
	os.Exit(code)
}

// row is a row of either table.
type row interface {
	describe() (name string, sample bool)
	// check runs the row, and returns its measurements.
	check(t *testing.T) string
}

// runTable runs the sample of a table, or all rows in a soak test, or those that -run selects.
func runTable[R row](t *testing.T, table []R) {
	t.Parallel()
	all := os.Getenv("PICKET_SOAK") != "" || strings.Contains(flag.Lookup("test.run").Value.String(), "/")
	var rows sync.WaitGroup
	omitted := 0
	for _, r := range table {
		name, sample := r.describe()
		if !all && !sample {
			omitted++
			continue
		}
		rows.Go(func() { t.Run(name, func(t *testing.T) { runRow(t, r) }) })
	}
	rows.Wait()
	if omitted > 0 {
		t.Logf("%d of %d rows run only with PICKET_SOAK=1", omitted, len(table))
	}
}

func runRow(t *testing.T, r row) {
	fleetlimit.Hold(t)
	measured := ""
	t.Cleanup(func() { // after the fleet is gone
		result := "ok   "
		if t.Failed() {
			result = "FAIL "
		}
		summaryMu.Lock()
		defer summaryMu.Unlock()
		summary[t.Name()] = result + measured
	})
	measured = r.check(t)
	t.Log(measured)
}
