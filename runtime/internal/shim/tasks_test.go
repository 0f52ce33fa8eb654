package shim

import (
	"errors"
	"testing"
)

// TestWordsOfContainerd: what containerd 1.6 and 2.4 were seen to say when a pod's shim was just ending or an earlier creation being undone.
func TestWordsOfContainerd(t *testing.T) {
	for _, test := range []struct {
		words          string
		undoing, ended bool
	}{
		{"failed to start shim: mkdir /run/state/task/ns/pause.1: file exists", true, true},
		{"failed to start shim: start failed: : getwd: no such file or directory", true, true},
		{"failed to start shim: start failed: : fork/exec /usr/bin/containerd-shim-runc-v2: no such file or directory", true, true},
		{"failed to start shim: symlink /root/task/ns/pause.1 /run/state/task/ns/pause.1/work: no such file or directory", true, true},
		{"mkdir /run/state/task/ns/pause.1: file exists", true, false},
		{"symlink /root/task/ns/pause.1 /run/state/task/ns/pause.1/work: no such file or directory", true, false},
		{"failed to create shim task: OCI runtime create failed: mkdir /proc/x: no such file or directory", false, false},
		{"failed to start shim: connect: no such file or directory", false, true},
		{"ttrpc: closed", false, true},
		{"runc create failed: exec: \"nothing\": executable file not found in $PATH", false, false},
	} {
		if err := errors.New(test.words); isRollingBack(err) != test.undoing || isShimExitError(err) != test.ended {
			t.Errorf("%s: being undone %t, shim ended %t", test.words, isRollingBack(err), isShimExitError(err))
		}
	}
}
