package simtest

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// envOwnProcess is set in a process that runs only one test.
const envOwnProcess = "PICKET_TEST_ALONE"

// InOwnProcess reruns the calling test in a new process, where it returns true. In the outer process it waits, propagates a failure and
// returns false. It is for tests that measure the heap: earlier tests leave memory behind, and release some of it later.
func InOwnProcess(t *testing.T) bool {
	t.Helper()
	if os.Getenv(envOwnProcess) != "" {
		return true
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+strings.ReplaceAll(t.Name(), "/", "$/^")+"$", "-test.v")
	cmd.Env = append(os.Environ(), envOwnProcess+"=1")
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	if err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()+" ") {
		t.Errorf("the test has not passed in its own process: %v", err)
	}
	return false
}
