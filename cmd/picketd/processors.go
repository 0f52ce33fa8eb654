package main

import (
	"os"
	goruntime "runtime"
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
