package pod

import (
	"errors"
	"hash/fnv"
	"time"

	"github.com/picketd/picket/runtime"
)

// These values match the kubelet's.
const (
	kubeletDelayMin = 10 * time.Second
	kubeletReset    = 2 * restartDelayMax // a container that ran for so long is restarted immediately again
	restartDelayMax = 300 * time.Second
	createDelay     = 10 * time.Second
	podDelayMin     = time.Second
)

const (
	restartDelayMin = 500 * time.Millisecond
	// backoffResetAfter is how long a container has to be ready for its restart back-off to be reset.
	backoffResetAfter = 10 * time.Second
	// failureDisplayTime is how long the status shows ErrImagePull and RunContainerError before it shows the reason of the back-off.
	failureDisplayTime = 5 * time.Second
	// unavailableDelay limits the wait for EventConnected, which may have arrived before the failure.
	unavailableDelay = 5 * time.Second
	// sigkillInterval is the time between two SIGKILLs to a process that does not exit.
	sigkillInterval = 10 * time.Second
)

// backoffPolicy is an exponential back-off between two bounds.
type backoffPolicy struct{ min, max time.Duration }

// These back-offs match the kubelet's.
var (
	pullDelays   = backoffPolicy{10 * time.Second, 300 * time.Second}
	createDelays = backoffPolicy{createDelay, createDelay}
	mountDelays  = backoffPolicy{time.Second, 122 * time.Second}
	podDelays    = backoffPolicy{podDelayMin, 60 * time.Second}
)

// A network that a DaemonSet provides is retried often, so that pods start soon after it is up. Only the second policy runs plugins.
var (
	networkNotReadyDelays = backoffPolicy{podDelayMin, 2 * time.Second}
	networkPluginDelays   = backoffPolicy{podDelayMin, 8 * time.Second}
)

// notReadyReportTries is the number of tries after which the event NetworkNotReady is repeated with the same message.
const notReadyReportTries = 30

// delayAfter returns the wait after the nth failure in a row, counted from 1.
func (d backoffPolicy) delayAfter(failures int) time.Duration {
	wait := d.min
	for range failures - 1 {
		wait *= 2
		if wait >= d.max {
			return d.max
		}
	}
	return min(wait, d.max)
}

// retry tracks when a failed action may be retried.
type retry struct {
	failures int
	at       time.Time // not before; zero: now
	failedAt time.Time
	// awaitsContainerd is set if the action failed only because containerd was unavailable. EventConnected ends the wait.
	awaitsContainerd bool
}

func (r *retry) recordFailure(now time.Time, d backoffPolicy, err error) {
	if errors.Is(err, runtime.ErrUnavailable) {
		r.awaitsContainerd = true
		r.at = now.Add(unavailableDelay)
		return
	}
	r.failures++
	r.awaitsContainerd = false
	r.failedAt = now
	r.at = now.Add(d.delayAfter(r.failures))
}

// resumeAfterReconnect makes the retry due if it was waiting for containerd.
func (r *retry) resumeAfterReconnect() {
	if r.awaitsContainerd {
		r.awaitsContainerd, r.at = false, time.Time{}
	}
}

// restartBackoff delays a container's restarts. The first restart is immediate. Later attempts start 0.5 s, 1 s and so on up to 300 s after
// the start of the previous attempt, so a daemon that is killed returns at once, while a crash loop still reaches the maximum. An attempt
// that was ready for 10 s resets the delay.
type restartBackoff struct {
	// Delay is the delay of the restart after the next exit.
	Delay time.Duration
}

// attemptTimes describes an attempt that has exited. readyAt is when it first became ready, or zero.
type attemptTimes struct {
	id                             string
	startedAt, readyAt, finishedAt time.Time
}

// recordExit returns when the next attempt may start. If kubelet is set, Kubernetes' back-off applies: 10 s, 20 s and so on after the exit
// of the previous attempt, reset by an attempt that ran for 600 s.
func (b *restartBackoff) recordExit(a attemptTimes, kubelet bool) time.Time {
	ran := max(a.finishedAt.Sub(a.startedAt), 0) // the clock may have been set back
	first, proven := restartDelayMin, !a.readyAt.IsZero() && a.finishedAt.Sub(a.readyAt) >= backoffResetAfter
	if kubelet {
		first, proven = kubeletDelayMin, ran >= kubeletReset
	}
	if proven {
		b.Delay = 0
	}
	wait := b.Delay
	b.Delay = min(max(2*wait, first), restartDelayMax)
	if !kubelet {
		wait = max(jitterByID(wait, a.id)-ran, 0)
	}
	return a.finishedAt.Add(wait)
}

// jitterByID shortens a delay by up to a quarter, depending on the id. Without it, daemons that fail on all hosts because of a shared
// server would all reconnect to that server at the same time.
func jitterByID(delay time.Duration, id string) time.Duration {
	h := fnv.New32a()
	_, _ = h.Write([]byte(id))
	return delay - delay/4*time.Duration(h.Sum32()%1000)/1000
}
