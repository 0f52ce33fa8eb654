package main

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// raisePriority gives this process the highest priority, so that it observes in time while hundreds of threads compete for the CPU.
// Children would inherit the priority, so the caller must start none until it has called restore.
func raisePriority() (restore func()) {
	const highest = -20
	before, err := niceOf(os.Getpid())
	if err != nil {
		return func() {}
	}
	setNice(highest)
	return func() { setNice(before) }
}

func niceOf(thread int) (int, error) {
	priority, err := unix.Getpriority(unix.PRIO_PROCESS, thread)
	return 20 - priority, err // the system call's encoding
}

// setNice changes all threads, including those that start meanwhile. Without the permission, it changes nothing.
func setNice(nice int) {
	for changed := true; changed; {
		changed = false
		threads, _ := os.ReadDir("/proc/self/task")
		for _, t := range threads {
			id, _ := strconv.Atoi(t.Name())
			if now, err := niceOf(id); err == nil && now != nice && unix.Setpriority(unix.PRIO_PROCESS, id, nice) == nil {
				changed = true
			}
		}
	}
}
