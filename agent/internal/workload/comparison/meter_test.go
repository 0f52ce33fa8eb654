package comparison

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/spec/podspec"
)

var logEnd = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

// writeLog writes 1,000 error lines per second until logEnd.
func writeLog(tb testing.TB, lines, length int) (path string) {
	var text bytes.Buffer
	line := strings.Repeat("error ", length/6)
	for i := range lines {
		fmt.Fprintln(&text, logEnd.Add(time.Duration(i-lines)*time.Millisecond).Format(time.RFC3339Nano), "stderr F", line)
	}
	path = filepath.Join(tb.TempDir(), "0.log")
	if err := os.WriteFile(path, text.Bytes(), 0o600); err != nil {
		tb.Fatal(err)
	}
	return path
}

func TestTheEndOfALongLogKeepsItsRate(t *testing.T) {
	log := anomaly.Log{From: logEnd.Add(-time.Minute)}
	if err := addLines(t.Context(), &log, writeLog(t, 60_000, 6), logEnd); err != nil {
		t.Fatal(err)
	}
	log.Advance(logEnd)
	if rate := *anomaly.Compare(anomaly.Input{Old: anomaly.Activity{Log: log}}, logEnd).Errors.Old; rate != 60_000 || len(log.Seconds) > 10 {
		t.Errorf("%v errors per minute, from %d seconds", rate, len(log.Seconds))
	}
}

// An empty log is removed together with its pod, which may be before the comparison reads it.
func TestTheLogOfAnOldPodIsGone(t *testing.T) {
	for content, isKnown := range map[string]bool{"": true, "a line\n": false} {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "1"}}
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{
			Name: "web", ContainerID: podspec.LongContainerID(p, "web", 0),
			State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(logEnd.Add(-time.Hour))}},
		}}
		m := &meter{podLogs: t.TempDir(), pod: p, measured: logEnd}
		path := pod.LogPath(m.podLogs, p, "web", 0)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}

		m.noteEmptyLogs()
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		m.noteEmptyLogs() // a measurement that was due before the removal

		if problem := m.conclude(t.Context()).Log.Problem; (problem == "") != isKnown {
			t.Errorf("the log had %q, and the problem is %q", content, problem)
		}
	}
}

func BenchmarkLogOf100MB(b *testing.B) {
	for _, length := range []int{100, 16_000} {
		path := writeLog(b, 100e6/(length+35), length)
		b.Run(fmt.Sprint("line=", length), func(b *testing.B) {
			for b.Loop() {
				if err := addLines(b.Context(), &anomaly.Log{}, path, logEnd); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
