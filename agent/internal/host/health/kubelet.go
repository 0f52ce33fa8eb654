package health

import (
	"errors"
	"os"
	"path/filepath"
)

var errKubeletArrived = errors.New("a kubelet was started after picketd and deletes picket's container logs in /var/log/pods. Restart picketd, " +
	"which then uses another default for runtime.podLogs, and then delete this host's pods")

// KubeletCheck returns a check that fails once a kubelet has written its file stateFile, if podLogs is the kubelet's log directory. If the
// file exists already, the user has chosen that directory in spite of it, and the check always passes.
func KubeletCheck(podLogs, stateFile string) func() error {
	exists := func() bool { _, err := os.Stat(stateFile); return err == nil }
	watch := filepath.Clean(podLogs) == "/var/log/pods" && !exists()
	return func() error {
		if watch && exists() {
			return errKubeletArrived
		}
		return nil
	}
}
