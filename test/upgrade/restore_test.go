//go:build upgrade

package upgrade

import (
	"testing"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/e2e/daemontest"
)

// The backup that the last release took after a complete update begins no update in a new fleet of this source.
func TestRestoreFromTheLastRelease(t *testing.T) {
	last, this := lastRelease(t), thisSource(t)
	t.Parallel()

	lost := func(t *testing.T) *labtest.Fleet { return newProtectedFleet(t, last).Fleet }
	rebuilt := func(t *testing.T) *labtest.Fleet {
		f := labtest.NewFleet(t, 1, lab.Options{Binaries: this.dir})
		f.Boot(f.Hosts...)
		return f
	}

	daemontest.CheckRestore(t, lost, rebuilt)
}
