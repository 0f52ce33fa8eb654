package pod

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/runtime"
)

// statusFile holds a pod's checkpoint.
const statusFile = "status.json"

// checkpointFormat is the number of the format of status.json; the first release wrote no number.
const checkpointFormat = 1

// readCheckpoint reads a pod's status.json. A corrupt file is renamed and reported. A file of a newer agent, left after a rollback, is used
// as far as this release understands it, and is never renamed.
func readCheckpoint(dir, uid string) (*checkpoint, error) {
	path := filepath.Join(dir, statusFile)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the pod's saved state: %w", err)
	}
	s := &checkpoint{}
	err = json.Unmarshal(data, s)
	if err != nil && s.Format > checkpointFormat {
		return nil, fmt.Errorf("cannot use %s, because a newer picketd wrote it: %w", path, err)
	}
	if err == nil && s.UID != uid {
		err = fmt.Errorf("the file belongs to pod %q", s.UID)
	}
	if err != nil {
		if aside := os.Rename(path, path+".corrupt"); aside != nil {
			err = errors.Join(err, aside)
		}
		return nil, fmt.Errorf("cannot use %s (archived with the suffix .corrupt): %w", path, err)
	}
	return s, nil
}

// writeCheckpoint replaces status.json without fsync, because the start of a container must not wait for the disk.
func writeCheckpoint(dir string, s checkpoint) error {
	data, err := json.Marshal(s)
	if err != nil {
		return fmt.Errorf("cannot encode %s: %w", statusFile, err)
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return fmt.Errorf("cannot create the pod's directory: %w", err)
	}
	path := filepath.Join(dir, statusFile)
	if err := file.ReplaceState(path, data, false); err != nil {
		return fmt.Errorf("cannot write %s: %w", path, err)
	}
	return nil
}

// checkpoint is the content of status.json: the state that a restarted agent cannot get from containerd. It is written without fsync, so a
// power failure may lose restart counts and back-offs. The zero value of a field must mean what applied before the field existed.
type checkpoint struct {
	Format     int                            `json:"format,omitempty"` // checkpointFormat
	UID        string                         `json:"uid"`
	Status     corev1.PodStatus               `json:"status"`
	Containers map[string]containerCheckpoint `json:"containers"`
	Images     []imageCheckpoint              `json:"images,omitempty"`
	// Initialized: all init containers have completed or, as sidecars, started.
	Initialized bool `json:"initialized,omitempty"`
	// Finished: no container will run again, even if a sidecar's last exit matches a restart rule.
	Finished bool `json:"finished,omitempty"`
	// OwnPolicies: the containers have restart policies of their own, and the agent has applied them.
	OwnPolicies bool `json:"ownPolicies,omitempty"`
}

// hiddenAttempt is what releases up to 1.4.0 have saved in place of the number of an attempt with a long id.
const hiddenAttempt = -1

type containerCheckpoint struct {
	Attempt int `json:"attempt"`
	// ID is the attempt's container id; "" stands for podspec.ShortContainerID.
	ID string `json:"id,omitempty"`
	// LongAttempt is the attempt's number when Attempt is hiddenAttempt.
	LongAttempt int `json:"longAttempt,omitempty"`
	// Started: the attempt's process has been started.
	Started bool `json:"started"`
	// PostStarted, Up and Passing describe a running attempt: its postStart hook has run, its startup probe has succeeded, its
	// readiness probe succeeds.
	PostStarted bool                             `json:"postStarted,omitempty"`
	Up          bool                             `json:"up,omitempty"`
	Passing     bool                             `json:"passing,omitempty"`
	Inputs      string                           `json:"inputs,omitempty"`
	Terminated  *corev1.ContainerStateTerminated `json:"terminated,omitempty"`
	Last        *corev1.ContainerStateTerminated `json:"last,omitempty"`
	StartedAt   time.Time                        `json:"startedAt,omitzero"`
	ReadyAt     time.Time                        `json:"readyAt,omitzero"`
	Backoff     time.Duration                    `json:"backoff,omitempty"`
	NotBefore   time.Time                        `json:"notBefore,omitzero"`
	Stability   stability                        `json:"stability,omitzero"`
	Reset       bool                             `json:"reset,omitempty"`
	Retired     bool                             `json:"retired,omitempty"`
	Health      *healthCheck                     `json:"health,omitempty"`
	UnhealthyAt time.Time                        `json:"unhealthyAt,omitzero"`
}

type imageCheckpoint struct {
	Key   imageKey      `json:"key"`
	Image runtime.Image `json:"image"`
}

// toCheckpoint returns the machine's state for status.json.
func (m *machine) toCheckpoint(status corev1.PodStatus) checkpoint {
	s := checkpoint{Format: checkpointFormat, UID: string(m.pod.UID), Status: withoutDerivedConditions(status), Containers: map[string]containerCheckpoint{}, Initialized: m.initialized}
	s.Finished, s.OwnPolicies = m.finished, manifest.OverridesRestartPolicy(&m.pod.Spec)
	for _, c := range m.containers {
		k := containerCheckpoint{
			Attempt: c.attempt, Started: c.state == running || c.state == exited, Inputs: c.inputs,
			PostStarted: c.postStart == stepDone, Up: c.started, Passing: c.passing,
			Terminated: c.terminated.DeepCopy(), Last: c.last.DeepCopy(), StartedAt: c.startedAt, ReadyAt: c.readyAt,
			Backoff: c.backoff.Delay, NotBefore: c.notBefore, Stability: c.stability, Reset: c.reset, Retired: c.retired,
			Health: c.health, UnhealthyAt: c.unhealthyAt,
		}
		if c.id != podspec.ShortContainerID(m.pod, c.spec.Name, c.attempt) {
			k.ID = c.id
		}
		s.Containers[c.spec.Name] = k
	}
	for _, key := range m.allImages() {
		if i := m.images[key]; i.state == stepDone {
			s.Images = append(s.Images, imageCheckpoint{key, i.Image})
		}
	}
	return s
}

// withoutDerivedConditions returns the status without the conditions that follow from the state of the containers. A restored copy would
// never end.
func withoutDerivedConditions(status corev1.PodStatus) corev1.PodStatus {
	status.Conditions = slices.DeleteFunc(slices.Clone(status.Conditions), func(c corev1.PodCondition) bool {
		return c.Type == manifest.PodUnstable || c.Type == dockerlike.PodUnhealthy
	})
	return status
}

// saveCheckpoint writes status.json unless the pod's directory has been removed. A failure only loses restart counts and back-offs.
func (x *executor) saveCheckpoint(s checkpoint) {
	x.filesMu.Lock()
	defer x.filesMu.Unlock()
	if x.removed {
		return
	}
	if err := writeCheckpoint(x.dir, s); err != nil {
		x.log.Error("cannot save the pod's state", "error", err)
	}
}
