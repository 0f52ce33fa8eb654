package host

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/pod"
)

// The log of a replaced pod stays for log shippers. It is removed later, also by another run of the agent, or by Uninstall.
func TestLogOfAReplacedPodExpires(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		replace := func(image string) {
			t.Helper()
			if err := os.WriteFile(pod.LogPath(h.Config.Runtime.PodLogs, h.OnlyPod(), "web", 0), []byte("bye"), 0o600); err != nil {
				t.Fatal(err)
			}
			h.Apply(agenttest.WebOf(image, ""))
			h.After(10 * time.Second)
		}
		expectLogs := func(when string, want int) {
			t.Helper()
			if logs, _ := filepath.Glob(filepath.Join(h.Config.Runtime.PodLogs, "*", "web", "0.log")); len(logs) != want {
				t.Fatalf("%s: logs %v, want %d", when, logs, want)
			}
		}
		h.Apply(agenttest.WebOf("busybox:1", ""))
		replace("busybox:2")
		h.Stop()
		h.Boot()
		h.After(20 * time.Second)
		expectLogs("after the update", 1)
		h.After(pod.LogRetention)
		expectLogs("after the retention", 0)

		replace("busybox:3")
		expectLogs("after the next update", 1)
		h.Stop()
		if err := agent.RemoveFiles(h.Config); err != nil {
			t.Fatal(err)
		}
		expectLogs("after Uninstall", 0)
	})
}
