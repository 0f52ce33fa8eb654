package main

import (
	"os"
	goruntime "runtime"
)

// maxProcessors is enough for all that an agent does at once, also in a fleet of 5,000 hosts.
const maxProcessors = 4

// limitProcessors bounds how many processors the agent uses at once: they are for the host's daemons. Go would look for work on all of them each
// time something happens: with GOMAXPROCS=64, an idle agent takes two thirds more processor time. GOMAXPROCS overrides it.
func limitProcessors() {
	if os.Getenv("GOMAXPROCS") == "" && goruntime.GOMAXPROCS(0) > maxProcessors {
		goruntime.GOMAXPROCS(maxProcessors)
	}
}
