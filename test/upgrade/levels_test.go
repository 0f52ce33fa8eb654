package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// A release moves these levels, see "Releases" in CONTRIBUTING.md.
func TestLevelsFollowTheReleases(t *testing.T) {
	all := labtest.Releases(t)
	if last := all[len(all)-1].Level; fleetlevel.Previous != last {
		t.Errorf("fleetlevel.Previous is %d, but the last release has level %d", fleetlevel.Previous, last)
	}
	if beforeLast := all[len(all)-2].Level; fleetlevel.Lowest != beforeLast {
		t.Errorf("fleetlevel.Lowest is %d, but the release before the last has level %d", fleetlevel.Lowest, beforeLast)
	}

	const variables = "deploy/ansible/roles/picket/vars/main.yml"
	text, err := os.ReadFile(filepath.Join(root, variables))
	if want := fmt.Sprintf("\npicket_previous_level: %d\n", fleetlevel.Previous); err != nil || !strings.Contains(string(text), want) {
		t.Errorf("%s lacks %q (%v)", variables, want, err)
	}
}
