package manifest

import (
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func TestLinuxSignals(t *testing.T) {
	for s := syscall.Signal(1); s < 32; s++ {
		if name := unix.SignalName(s); !linuxSignal.MatchString(name) {
			t.Errorf("signal %d, %s, is refused", s, name)
		}
	}
	for _, name := range []string{"SIGINFO", "SIGEMT", "TERM", "SIGRTMIN+16"} {
		if linuxSignal.MatchString(name) {
			t.Errorf("%s is accepted", name)
		}
	}
}
