package agent

import "time"

// runtimeProbe detects a containerd that accepts calls and does not answer them, while this host has an update to carry out.
type runtimeProbe struct {
	running  bool      // a call is in progress
	next     time.Time // when the next call is due
	awaiting time.Time // when the oldest call began that has no answer; zero if the last call was answered
}
