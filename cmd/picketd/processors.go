package main

import (
	"os"
	goruntime "runtime"
	"strconv"
	"time"
)

// maxProcessors is enough for an agent, even in a fleet of 5,000 hosts.
const maxProcessors = 4

// limitProcessors leaves the remaining processors to the host's daemons. The Go scheduler searches all processors for work at each wakeup:
// with GOMAXPROCS=64, an idle agent uses two thirds more CPU time. GOMAXPROCS overrides the limit.
func limitProcessors() {
	if os.Getenv("GOMAXPROCS") == "" && goruntime.GOMAXPROCS(0) > maxProcessors {
		goruntime.GOMAXPROCS(maxProcessors)
	}
}

// timerSlack is how much later than requested the kernel may end a thread's sleep.
const timerSlack = time.Millisecond

// relaxTimers sets the timer slack of all threads; new threads inherit it. While a goroutine runs or waits for a processor, Go's monitor
// thread wakes up every 20 µs at first, which on an overloaded host is a sixth of the agent's CPU time. Errors only leave that cost.
func relaxTimers() {
	threads, _ := os.ReadDir("/proc/self/task")
	for _, thread := range threads {
		_ = os.WriteFile("/proc/"+thread.Name()+"/timerslack_ns", strconv.AppendInt(nil, timerSlack.Nanoseconds(), 10), 0o600)
	}
}
