package protect

import (
	"math"
	"strconv"
	"strings"
	"time"
)

const (
	defaultDeadline = 600 * time.Second
	// MinWatchTime is how long a pod is watched if the progress deadline is shorter.
	MinWatchTime = 2 * time.Minute
)

// ProgressDeadline returns how long a host's turn may take.
func ProgressDeadline(annotations map[string]string) time.Duration {
	n, err := strconv.ParseInt(strings.TrimSuffix(Get(annotations, Deadline), "s"), 10, 64)
	if err != nil || n <= 0 {
		return defaultDeadline
	}
	return time.Duration(min(n, math.MaxInt32)) * time.Second
}

// WatchTime returns how long a pod can still fail its revision after it has become available.
func WatchTime(annotations map[string]string) time.Duration {
	return max(ProgressDeadline(annotations), MinWatchTime)
}
