package agent

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/picketd/picket/agent/pod"
)

// The log of a replaced pod stays for log shippers. It is removed later, also by another run of the agent, or by Uninstall.
func TestLogOfAReplacedPodExpires(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		replace := func(image string) {
			t.Helper()
			if err := os.WriteFile(pod.LogPath(h.cfg.Runtime.PodLogs, h.onlyPod(), "web", 0), []byte("bye"), 0o600); err != nil {
				t.Fatal(err)
			}
			h.apply(webOf(image, ""))
			h.after(10 * time.Second)
		}
		expectLogs := func(when string, want int) {
			t.Helper()
			if logs, _ := filepath.Glob(filepath.Join(h.cfg.Runtime.PodLogs, "*", "web", "0.log")); len(logs) != want {
				t.Fatalf("%s: logs %v, want %d", when, logs, want)
			}
		}
		h.apply(webOf("busybox:1", ""))
		replace("busybox:2")
		h.stop()
		h.boot()
		h.after(20 * time.Second)
		expectLogs("after the update", 1)
		h.after(pod.LogRetention)
		expectLogs("after the retention", 0)

		replace("busybox:3")
		expectLogs("after the next update", 1)
		h.stop()
		if err := removeFiles(h.cfg); err != nil {
			t.Fatal(err)
		}
		expectLogs("after Uninstall", 0)
	})
}
