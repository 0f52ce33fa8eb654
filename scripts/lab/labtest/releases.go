package labtest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/internal/testkit/longtest"
)

// releasesFile is the only list of releases.
const releasesFile = "test/upgrade/releases.txt"

// Released is a release of picket.
type Released struct {
	Name  string // its tag or commit
	Level uint   // the highest fleet level that it supports
}

// Releases returns all releases, the oldest first.
func Releases(t testing.TB) (all []Released) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(moduleRoot(t), releasesFile))
	must(t, err)
	for line := range strings.Lines(string(text)) {
		if strings.TrimSpace(line) == "" || strings.HasPrefix(line, "#") {
			continue
		}
		var r Released
		if _, err := fmt.Sscanf(line, "%s level %d:", &r.Name, &r.Level); err != nil {
			t.Fatalf("%s: %q does not begin with NAME level NUMBER: %v", releasesFile, line, err)
		}
		all = append(all, r)
	}
	if len(all) == 0 {
		t.Fatalf("%s lists no release", releasesFile)
	}
	return all
}

// SampleOf returns the releases that an expensive test covers: the oldest and the newest, or all of them in a soak test.
func SampleOf[R any](releases []R) []R {
	if longtest.Soak() || len(releases) <= 2 {
		return releases
	}
	return []R{releases[0], releases[len(releases)-1]}
}
