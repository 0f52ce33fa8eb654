//go:build upgrade

package upgrade

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// build is a version of picket that hosts can run.
type build struct {
	name  string
	dir   string // of its programs
	level uint   // the highest fleet level that it supports
}

// The levels with which releases have introduced what the tests use.
const (
	levelOfWaves        = 6
	levelOfPodAPI       = 7 // and of Services
	levelOfSnapshots    = 8
	levelOfProtection   = 9
	levelOfPortConflict = 10
)

// has reports whether the build supports the features of a level.
func (b build) has(level uint) bool { return b.level >= level }

// runsBesideThisSource reports whether a fleet of the release can be upgraded host by host.
func (b build) runsBesideThisSource() bool { return b.has(fleetlevel.Previous) }

// releases returns those of releases.txt, without their programs.
func releases(t testing.TB) (builds []build) {
	t.Helper()
	for _, r := range labtest.Releases(t) {
		builds = append(builds, build{name: r.Name, level: r.Level})
	}
	return builds
}

// isLastWithoutSnapshots reports whether the build is the last release that has no snapshots of ConfigMaps.
func (b build) isLastWithoutSnapshots() bool { return b.level == levelOfSnapshots-1 }

// built returns a release with its programs, which it builds only once.
func (b build) built(t *testing.T) build {
	t.Helper()
	b.dir = labtest.Release(t, b.name)
	return b
}

// thisSource builds what is to be the next release. Tests share the directory, so they call it before t.Parallel.
func thisSource(t *testing.T) build {
	t.Helper()
	b := build{name: "this source", dir: scratch(t, "this"), level: fleetlevel.Known}
	labtest.Compile(t, root, b.dir, "./cmd/...")
	return b
}

// scratch is a path for what is kept between tests.
func scratch(t testing.TB, name string) string {
	t.Helper()
	dir, err := filepath.Abs(filepath.Join(root, ".scratch", "upgrade"))
	if err == nil {
		err = os.MkdirAll(dir, 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, name)
}
