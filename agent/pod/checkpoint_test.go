package pod

import (
	"encoding/json"
	"flag"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/runtime"
)

var update = flag.Bool("update", false, "write a new format down in testdata")

// What an agent left for the next one is read by every later release. A line of the file may not change, only get company: the first is of
// format 0.
func TestSavedFormats(t *testing.T) {
	const golden = "testdata/status.txt"
	at := time.Unix(1800000000, 0)
	ended := &corev1.ContainerStateTerminated{ExitCode: 3, Reason: "Error", FinishedAt: metav1.NewTime(at), ContainerID: "containerd://web-0"}
	want := checkpoint{
		Format: checkpointFormat, UID: testUID, Initialized: true,
		Status: corev1.PodStatus{Phase: corev1.PodRunning, HostIP: "10.0.0.1"},
		Containers: map[string]containerCheckpoint{"web": {
			Attempt: 2, Started: true, PostStarted: true, Up: true, Passing: true, Inputs: "e3b0", Terminated: ended, Last: ended,
			StartedAt: at.UTC(), Backoff: 20 * time.Second, NotBefore: at.UTC(),
		}},
		Images: []imageCheckpoint{{imageKey{Ref: "busybox", Policy: corev1.PullIfNotPresent}, runtime.Image{Ref: "docker.io/library/busybox:latest"}}},
	}
	dir := t.TempDir()
	if err := writeCheckpoint(dir, want); err != nil {
		t.Fatal(err)
	}
	now, err := os.ReadFile(filepath.Join(dir, statusFile))
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(golden)
	if err != nil && !*update {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	if *update && len(lines) <= checkpointFormat {
		lines = append(lines, string(now))
		if err := os.WriteFile(golden, []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if len(lines) != checkpointFormat+1 || lines[checkpointFormat] != string(now) {
		t.Errorf("written is\n%s\nnot as in %s", now, golden)
	}
	for format, line := range lines {
		if err := os.WriteFile(filepath.Join(dir, statusFile), []byte(line), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := readCheckpoint(dir, testUID)
		if err != nil {
			t.Fatal(err)
		}
		if got.Format != format {
			t.Errorf("line %d has format %d", format+1, got.Format)
		}
		got.Format = checkpointFormat
		if !reflect.DeepEqual(*got, want) {
			a, _ := json.Marshal(got)
			t.Errorf("format %d reads as\n%s", format, a)
		}
	}
}
