package main

import (
	"os"
	"os/signal"
	"syscall"
)

// pause reaps orphans until SIGTERM or SIGINT. The kernel does not deliver signals to PID 1 for which it has no handler, but Go
// installs handlers for all. So the signals that would end the process are ignored explicitly: a container's "kill -HUP 1" must not
// end its pod's namespace.
func pause() int {
	ended, terminated := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(ended, syscall.SIGCHLD)
	signal.Notify(terminated, syscall.SIGTERM, syscall.SIGINT)
	signal.Ignore(syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGABRT, syscall.SIGALRM, syscall.SIGVTALRM, syscall.SIGPIPE,
		syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGTRAP, syscall.SIGSYS, syscall.SIGXCPU, syscall.SIGXFSZ, syscall.SIGSTKFLT)
	for {
		reapChildren() // including children that exited before the handler was installed
		select {
		case <-ended:
		case <-terminated:
			return 0
		}
	}
}

// reapChildren waits for every child that has exited.
func reapChildren() {
	for {
		pid, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil)
		if pid <= 0 && err != syscall.EINTR {
			return
		}
	}
}
