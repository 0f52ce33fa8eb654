//go:build realhost

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const filesManifest = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: files}
spec:
  selector: {matchLabels: {app: files}}
  template:
    metadata: {labels: {app: files}}
    spec:
      terminationGracePeriodSeconds: 0
      securityContext: {runAsUser: 1000}
      containers:
      - {name: files, image: busybox, command: [sleep, "9999"], volumeMounts: [{name: data, mountPath: /data}]}
      volumes: [{name: data, emptyDir: {}}]
`

func TestRealCopyFailsUnlessItIsComplete(t *testing.T) {
	t.Parallel()
	f, door, plain := newDaemonFleet(t)
	f.Run(door, filesManifest, "apply", "--wait", "-f", "-")
	pod := f.awaitRunningPod(plain, "files").Name
	f.Run(door, "", "exec", pod, "--", "sh", "-ec", `cd /data; mkdir whole partly empty; seq 100000 >whole/file; ln -s whole/file link
		echo a >partly/readable; echo b >partly/unreadable; chmod 0 partly/unreadable`)

	for _, test := range []struct{ source, flag, failure string }{
		{"whole/file", "--retries=0", ""},
		{"whole", "--retries=0", ""},
		{"whole", "--retries=2", ""},
		{"empty", "--retries=0", ""},
		{"missing", "--retries=0", "cannot copy " + pod + ":/data/missing"},
		{"missing", "--retries=-1", "has sent no file"},
		{"partly", "--retries=0", "cannot copy " + pod + ":/data/partly"},
		{"link", "--retries=0", `symbolic link: copy its target, "whole/file"`},
	} {
		target := filepath.Join(t.TempDir(), "copy")
		_, err := f.Try(door, "", "cp", test.flag, pod+":/data/"+test.source, target)

		if test.failure != "" {
			if err == nil || !strings.Contains(err.Error(), test.failure) {
				t.Errorf("%s with %s: got %v, want %s", test.source, test.flag, err, test.failure)
			}
			continue
		}
		if _, missing := os.Stat(target); err != nil || missing != nil {
			t.Errorf("%s with %s: %v, %v", test.source, test.flag, err, missing)
		}
	}
}
