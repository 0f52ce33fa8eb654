//go:build realhost

package e2e

import (
	"strings"
	"testing"
	"time"
)

// An update passes over a host whose containerd hangs, long before the progress deadline, and reaches it when containerd continues.
func TestRealHungContainerd(t *testing.T) {
	t.Parallel()
	f, dir := newProbeFleet(t, 3, 0)
	f.firstRollout(dir, rolloutSet(dir, "0", ""))
	hung, door := f.Hosts[0], f.Hosts[1]
	f.Must(hung.HangContainerd(true))
	defer func() { _ = hung.HangContainerd(false) }()
	began := time.Now()
	f.Run(door, rolloutSet(dir, "1", ""), "apply", "-f", "-")
	f.Until("the other hosts are updated", func() bool { return f.versions(door) == "0 1 1" })
	t.Logf("the other hosts were updated after %s", time.Since(began).Round(100*time.Millisecond))
	if why := f.Run(door, "", "why", "ds/web"); !strings.Contains(why, "ContainerdUnavailable") {
		t.Errorf("the cause is not shown:\n%s", why)
	}
	f.Must(hung.HangContainerd(false))
	f.Until("all hosts are updated", func() bool { return f.versions(door) == "1 1 1" })
}
