package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	goruntime "runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// These exit codes follow the convention of shells.
const (
	exitCannotExecute = 126
	exitNotFound      = 127
	exitBySignal      = 128
)

// signalQueue is how many signals may wait to be forwarded.
const signalQueue = 128

// runAsInit runs a command as the child of a container's first process. It forwards signals to that child, reaps orphans, and returns the
// child's exit code.
func runAsInit(command []string) int {
	goruntime.GOMAXPROCS(1) // every thread counts against the container's limit of processes
	signals, ended := make(chan os.Signal, signalQueue), make(chan os.Signal, 1)
	signal.Notify(signals)
	signal.Notify(ended, syscall.SIGCHLD)

	child, err := startChild(command)
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		return fail(exitNotFound, err)
	} else if err != nil {
		return fail(exitCannotExecute, err)
	}

	for {
		select {
		case <-ended:
			if code, hasExited := reapUntil(child); hasExited {
				return code
			}
		case received := <-signals:
			if received != syscall.SIGCHLD && received != syscall.SIGURG { // the Go runtime sends SIGURG to itself
				_ = syscall.Kill(child, received.(syscall.Signal)) // if the child has exited, SIGCHLD follows
			}
		}
	}
}

// startChild starts a command in a process group of its own, which gets the terminal if there is one. Otherwise Ctrl-C would reach the
// command twice.
func startChild(command []string) (pid int, _ error) {
	program, err := exec.LookPath(command[0])
	if err != nil && !errors.Is(err, exec.ErrDot) {
		return 0, err
	}

	_, noTerminal := unix.IoctlGetInt(syscall.Stdin, unix.TIOCGPGRP)
	pid, err = syscall.ForkExec(program, command, &syscall.ProcAttr{
		Env:   os.Environ(),
		Files: []uintptr{os.Stdin.Fd(), os.Stdout.Fd(), os.Stderr.Fd()},
		Sys:   &syscall.SysProcAttr{Setpgid: true, Foreground: noTerminal == nil},
	})
	if err != nil {
		return 0, fmt.Errorf("cannot run %s: %w", command[0], err)
	}
	return pid, nil
}

// reapUntil waits for the children that have exited, and returns the exit code of child if that is among them.
func reapUntil(child int) (code int, hasExited bool) {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
		case pid <= 0:
			return 0, false
		case pid == child && status.Signaled():
			return exitBySignal + int(status.Signal()), true
		case pid == child:
			return status.ExitStatus(), true
		}
	}
}
