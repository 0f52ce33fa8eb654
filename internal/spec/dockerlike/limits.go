package dockerlike

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/docker/go-units"
)

const (
	// AnnotationUlimits lists the resource limits of the containers' processes, as NAME=SOFT[:HARD] and separated by commas.
	AnnotationUlimits = "picket.io/ulimits"
	// AnnotationPidsLimit is the number of processes and threads that each container may have.
	AnnotationPidsLimit = "picket.io/pids-limit"
)

// Ulimit is a limit of setrlimit(2), with Docker's name for it. -1 means unlimited.
type Ulimit = units.Ulimit

// ParseUlimit parses NAME=SOFT[:HARD], as docker run --ulimit does.
func ParseUlimit(text string) (Ulimit, error) {
	const advice = "write a limit such as nofile=65536, nofile=1024:65536 or memlock=-1"
	u, err := units.ParseUlimit(text)
	switch {
	case err != nil:
		return Ulimit{}, fmt.Errorf("%w; %s", err, advice)
	case min(u.Soft, u.Hard) < -1:
		return Ulimit{}, fmt.Errorf("%s is negative; %s", u.Name, advice)
	case u.Name == "nofile" && u.Hard == -1:
		return Ulimit{}, fmt.Errorf("the kernel refuses an unlimited nofile; %s", advice)
	}
	return *u, nil
}

// Ulimits returns the limits in a pod's annotations.
func Ulimits(annotations map[string]string) (limits []Ulimit, _ error) {
	for _, text := range itemsOf(annotations, AnnotationUlimits) {
		u, err := ParseUlimit(text)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(limits, func(other Ulimit) bool { return other.Name == u.Name }) {
			return nil, fmt.Errorf("%s is listed twice; remove one", u.Name)
		}
		limits = append(limits, u)
	}
	return limits, nil
}

// PidsLimit returns the limit in a pod's annotations; 0 if it has none.
func PidsLimit(annotations map[string]string) (int64, error) {
	const most = 1 << 22 // the kernel's PID_MAX_LIMIT
	text, given := annotations[AnnotationPidsLimit]
	if !given {
		return 0, nil
	}
	limit, err := strconv.ParseInt(text, 10, 64)
	if err != nil || limit < 1 || limit > most {
		return 0, fmt.Errorf("must be a number from 1 to %d; for no limit, remove it", most)
	}
	return limit, nil
}
