// Package exits describes how the containers of daemons have ended. Each host records that, and clients print it.
package exits

import (
	"fmt"
	"time"
)

// Cause is why a container has ended. Its values are stored.
type Cause string

// These are the exits that picket did not ask for.
const (
	Exited    Cause = "Exited"
	OOMKilled Cause = "OOMKilled"
	Lost      Cause = "Lost" // with its host or its shim, so the exit code is unknown
)

// These are the exits after a stop signal.
const (
	Stopped     Cause = "Stopped"
	StopCrashed Cause = "StopCrashed" // with an exit code that does not come from the stop signal
	StopKilled  Cause = "StopKilled"  // by picket, after the grace period
)

// Outcome is how a container has ended.
type Outcome struct {
	Cause Cause `json:"cause"`
	Code  int32 `json:"exitCode"`
}

// Exit is the end of one container. It has no text from the container.
type Exit struct {
	Outcome
	Container    string    `json:"container"`
	Pod          string    `json:"pod"`
	RevisionHash string    `json:"revisionHash,omitempty"`
	Started      time.Time `json:"started"`
	Time         time.Time `json:"time"`
	// Request is why picket has stopped the container.
	Request string `json:"request,omitempty"`
	// Repeats counts the later exits with the same outcome that were dropped for lack of room. LastRepeat is the time of the last.
	Repeats    int       `json:"repeats,omitempty"`
	LastRepeat time.Time `json:"lastRepeat,omitzero"`
}

// signalBase is what a shell and containerd add to the number of the signal that has ended a process.
const signalBase = 128

// signalNames has the signals of Linux that commonly end a process. Clients also run on systems with other numbers.
var signalNames = map[int32]string{
	1: "SIGHUP", 2: "SIGINT", 3: "SIGQUIT", 4: "SIGILL", 5: "SIGTRAP", 6: "SIGABRT", 7: "SIGBUS", 8: "SIGFPE", 9: "SIGKILL", 10: "SIGUSR1",
	11: "SIGSEGV", 12: "SIGUSR2", 13: "SIGPIPE", 14: "SIGALRM", 15: "SIGTERM", 24: "SIGXCPU", 25: "SIGXFSZ", 31: "SIGSYS",
}

// SignalOf returns the name of the signal that an exit code stands for, or "".
func SignalOf(code int32) string { return signalNames[code-signalBase] }

// IsUncleanStop reports whether a container that was asked to stop may have lost data.
func (o Outcome) IsUncleanStop() bool { return o.Cause == StopCrashed || o.Cause == StopKilled }

// Text returns the words that follow the subject of a sentence, as in "exited with code 1".
func (o Outcome) Text() string {
	code := fmt.Sprint("code ", o.Code)
	if signal := SignalOf(o.Code); signal != "" {
		code += " (" + signal + ")"
	}

	switch o.Cause {
	case OOMKilled:
		return "ran out of memory, and exited with " + code
	case Lost:
		return "ended with its host or its containerd shim"
	case Stopped:
		return "stopped with " + code
	case StopCrashed:
		if SignalOf(o.Code) == "" { // some programs answer a stop signal with such a code
			return "exited with " + code + " while it stopped"
		}
		return "crashed with " + code + " while it stopped"
	case StopKilled:
		return "did not stop within its grace period, and was killed"
	}
	return "exited with " + code
}

// Details returns Text, with the request and the repeats.
func (e Exit) Details() string {
	text := e.Text()
	if e.Request != "" {
		text += ": " + e.Request
	}
	if e.Repeats > 0 {
		text += fmt.Sprintf("; and %d more times until %s", e.Repeats, e.LastRepeat.UTC().Format(time.RFC3339))
	}
	return text
}
