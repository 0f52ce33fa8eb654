package pod

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/spec/podspec"
)

// containerSet holds the containers of a pod: their current attempts, and the old attempts that are still to be removed.
type containerSet struct {
	pod        *corev1.Pod
	containers []*container // init containers first
	removals   []*removal
	messages   map[string]*pendingMessage // by the attempt's id
	// initialized: all init containers have completed or, as sidecars, started. They run again only if a restarted agent finds no
	// task of the pod, or if all containers are restarted.
	initialized bool
	finished    bool // see isFinished
	stoppingAll bool // restartAll has begun to stop the containers
}

// pendingMessage is a termination message that has to be read.
type pendingMessage struct {
	state     stepState
	container *corev1.Container
	attempt   int
	code      int32
	repeated  bool // an earlier agent has published the exit, and may have read the message
}

// removal is a container to remove, because its attempt has exited or was never fully created.
type removal struct {
	id        string
	container string
	attempt   int
	removing  bool
	alive     bool // its process may run
	// immediate is set if the container can be removed at once. Otherwise it is kept until its replacement runs.
	immediate bool
	// outdated is set if the container was created ahead with old inputs. Its replacement waits for the removal.
	outdated bool
	retry    retry
}

func (s *containerSet) byID(id string) *container {
	for _, c := range s.containers {
		if c.id == id {
			return c
		}
	}
	return nil
}

func (s *containerSet) byName(name string) *container {
	for _, c := range s.containers {
		if c.spec.Name == name {
			return c
		}
	}
	return nil
}

func (s *containerSet) removalOf(id string) *removal {
	i := slices.IndexFunc(s.removals, func(r *removal) bool { return r.id == id })
	if i < 0 {
		return nil
	}
	return s.removals[i]
}

// newAttempt replaces the current attempt by the next. If immediate is set, the old container can be removed at once.
func (s *containerSet) newAttempt(c *container, immediate bool) {
	s.queueRemoval(c, immediate)
	c.attempt++
	c.id = podspec.LongContainerID(s.pod, c.spec.Name, c.attempt)
	c.state = waiting
	c.oom, c.earlyExit, c.kill, c.complete = false, nil, nil, false
	c.unblocked = c.unblocked && c.role == roleSidecar
	c.needsInspect, c.inspecting, c.inspectRetry = false, false, retry{} // a pending result would be for the old id
}

// recreateContainer has an attempt that was created ahead removed and created again, under the same number.
func (s *containerSet) recreateContainer(c *container) {
	c.state, c.needsInspect = waiting, false
	s.queueRemoval(c, true)
	s.removalOf(c.id).outdated = true
}

// queueRemoval marks the current attempt's container for removal.
func (s *containerSet) queueRemoval(c *container, immediate bool) {
	if s.removalOf(c.id) == nil {
		s.removals = append(s.removals, &removal{id: c.id, container: c.spec.Name, attempt: c.attempt, immediate: immediate})
	}
}

// initComplete reports whether all init containers have completed or, as sidecars, started.
func (s *containerSet) initComplete() bool {
	return !slices.ContainsFunc(s.containers, func(c *container) bool { return c.isInit() && !c.unblocked })
}

// terminationOf returns the termination state of attempt id, or nil if it has not exited or is older than the last two attempts.
func (s *containerSet) terminationOf(id string) *corev1.ContainerStateTerminated {
	for _, c := range s.containers {
		for _, t := range []*corev1.ContainerStateTerminated{c.terminated, c.last} {
			if t != nil && t.ContainerID == statusID(id) {
				return t
			}
		}
	}
	return nil
}
