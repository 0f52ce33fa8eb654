package agent_test

import (
	"os"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
)

func TestOtherUsersCannotReadTheManifests(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		dir := h.Config.Manifests
		expect := func(when string, want os.FileMode) {
			t.Helper()
			info, err := os.Stat(dir)
			agenttest.MustSucceed(t, err)

			got := info.Mode().Perm()
			if os.Getegid() != 0 { // a group other than root's keeps its access
				got &^= 0o070
				want &^= 0o070
			}
			if got != want {
				t.Errorf("%s the mode is %o, want %o", when, got, want)
			}
		}
		expect("on a new host", 0o700)

		h.Stop()
		agenttest.MustSucceed(t, os.Chmod(dir, 0o755))
		h.Boot()
		expect("after an upgrade", 0o700)

		agenttest.MustSucceed(t, os.Chmod(dir, 0o755))
		h.After(15 * time.Second)
		expect("after rsync", 0o700)

		agenttest.MustSucceed(t, os.Chmod(dir, 0o775))
		h.After(15 * time.Second)
		expect("with a group that deploys", 0o770)
	})
}
