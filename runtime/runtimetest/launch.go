package runtimetest

import (
	"os/exec"
	goruntime "runtime"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/runtime/internal/namespace"
)

// InNetwork runs f on a thread in the network namespace mounted at path ("" for the caller's). Processes and sockets that f creates on that
// thread stay in the namespace after f returns.
func InNetwork(path string, f func() error) error {
	result := make(chan error, 1)
	go func() {
		defer close(result)      // f may end the goroutine, as a failed test does
		goruntime.LockOSThread() // never unlocked: a goroutine that ends so takes the thread with it
		if unix.Gettid() == unix.Getpid() {
			// The first thread never ends, and it is what /proc/self shows. While it is held here f gets another.
			defer goruntime.UnlockOSThread()
			result <- InNetwork(path, f)
			return
		}
		if path != "" {
			if err := namespace.EnterNetwork(path); err != nil {
				result <- err
				return
			}
		}
		result <- f()
	}()
	return <-result
}

// Launch starts a process in a network namespace ("" for the caller's). The process dies with the caller and receives no terminal signals.
// ended is closed when it has exited; cmd.ProcessState is then set.
func Launch(cmd *exec.Cmd, network string) (ended <-chan struct{}, err error) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	done, started := make(chan struct{}), make(chan error, 1)
	go func() {
		defer close(done)
		// The thread must live as long as the process, because Pdeathsig fires when the parent thread exits.
		err := InNetwork(network, func() error {
			if err := cmd.Start(); err != nil {
				return err
			}
			started <- nil
			_ = cmd.Wait() // the result is in cmd.ProcessState
			return nil
		})
		if err != nil {
			started <- err
		}
	}()
	return done, <-started
}
