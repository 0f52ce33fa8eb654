package host

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
)

// cloneOf starts a second machine from a copy of a host's disk.
func cloneOf(t *testing.T, original *agenttest.FleetHost) *agenttest.FleetHost {
	t.Helper()
	f := original.Fleet
	clone := f.Prepare(original.Config.Node.Name, false)
	clone.Machine = f.Net.Host("clone")

	original.Kill()
	if out, err := exec.CommandContext(t.Context(), "cp", "-a", original.Dir+"/.", clone.Dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	original.Boot()
	f.Within(time.Minute, "the original is back", f.AllReady)

	f.Hosts = append(f.Hosts, clone)
	clone.Boot()
	return clone
}

// A clone contacts only a few random hosts, so most hosts of a fleet never observe both machines.
func TestEveryHostShowsACloneWhileItRuns(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		for i := 3; i <= 10; i++ {
			f.Add(fmt.Sprintf("host-%02d", i), false)
		}
		f.Within(time.Minute, "all hosts are ready", f.AllReady)
		original := f.Named("host-10")
		clone := cloneOf(t, original)

		time.Sleep(2 * time.Minute)
		for range 20 {
			for _, h := range f.Up() {
				got := h.HostProblems()
				hasAddresses := strings.Contains(got, original.Machine.Addr().String()+":") && strings.Contains(got, clone.Machine.Addr().String()+":")
				if strings.Count(got, "two hosts are named host-10") != 1 || !hasAddresses {
					t.Fatalf("the status on %s has %q, want the clone once, with both addresses", h.Config.Node.Name, got)
				}
			}
			time.Sleep(10 * time.Second)
		}

		clone.Kill()
		time.Sleep(90 * time.Second)
		for _, h := range f.Up() {
			if got := h.HostProblems(); got != "" {
				t.Errorf("the clone is off, but the status on %s has %q", h.Config.Node.Name, got)
			}
		}
	})
}
