//go:build realhost

package host

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/protocol/prunedlog"
)

// runtime.containerLogMaxSize and containerLogMaxFiles reach the logger. A burst that fits the size stays in one file, so a log shipper
// gets all of it, however seldom it looks.
func TestRealLogSizeAndFiles(t *testing.T) {
	h := newRealHost(t)
	burst := func(name string, lines int) (path string) {
		h.start()
		defer func() { h.stop() }()
		h.kubectl().Run(fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %[1]s, labels: {app: %[1]s}}
spec:
  nodeName: host-01
  hostNetwork: true
  restartPolicy: Never
  containers: [{name: main, image: "busybox:1", command: [awk, 'BEGIN { p = sprintf("%%0950d", 0); for (i = 1; i <= %[2]d; i++) print i, p }']}]
`, name, lines), "create", "-f", "-")
		p := h.awaitPod(name, "the pod has run", func(s corev1.PodStatus) bool { return s.Phase == corev1.PodSucceeded })
		if last := h.kubectl().Run("", "logs", name, "--tail=1"); last != fmt.Sprintf("%d %0950d\n", lines, 0) {
			t.Errorf("last line: %q", last)
		}
		return pod.LogPath(h.cfg.Runtime.PodLogs, p, "main", 0)
	}
	h.cfg.Runtime.ContainerLogMaxSize = "100Mi"
	if got := strings.Count(readFile(t, burst("large", 60_000)), "\n"); got != 60_000 {
		t.Errorf("the log file has %d of 60000 lines", got)
	}

	h.cfg.Runtime.ContainerLogMaxSize, h.cfg.Runtime.ContainerLogMaxFiles = "1Mi", 2
	files, err := os.ReadDir(filepath.Dir(burst("small", 5000)))
	if len(files) != 3 || files[2].Name() != "0.log"+prunedlog.Suffix { // two files of the log, and the empty mark
		t.Errorf("files: %v, %v", files, err)
	}
	for _, f := range files {
		if info, err := f.Info(); err != nil || info.Size() > 1<<20 {
			t.Errorf("%s is larger than the limit: %v", f.Name(), err)
		}
	}
}
