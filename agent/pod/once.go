package pod

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/sys/file"
)

// The containers of a Job's pod start at most once, except for sidecars and ephemeral containers. Each has a permit, an empty file that is
// created with the pod and durably removed before the start. So lost files or containers can prevent a start, but never cause a second one.

const permitsDir = "permits"

// errNoPermit is the result of a start without a permit.
var errNoPermit = errors.New("the container may have run before its host, containerd or picketd restarted, and a Job's container starts only once")

// IsOfJob reports whether a pod belongs to a Job.
func IsOfJob(p *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(p)
	return owner != nil && owner.Kind == "Job"
}

// startedOnce returns the names of the containers that need a permit.
func startedOnce(p *corev1.Pod) (names []string) {
	if !IsOfJob(p) {
		return nil
	}
	for _, c := range podspec.Containers(&p.Spec) {
		if initRole(&c) != roleSidecar {
			names = append(names, c.Name)
		}
	}
	return names
}

// PermitStarts lets the containers of a Job's pod start once. Call it only for a new pod, before Start. Other pods need no permits.
func (c *Config) PermitStarts(p *corev1.Pod) error {
	dir := filepath.Join(c.Dir, string(p.UID), permitsDir)
	for _, name := range startedOnce(p) {
		err := os.MkdirAll(dir, 0o750)
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), nil, 0o600)
		}
		if in := (*fs.PathError)(nil); errors.As(err, &in) { // without the path, which differs in each attempt
			return errors.Join(fmt.Errorf("cannot create the pod's directory in %s: %w", c.Dir, in.Err), RemoveTree(filepath.Dir(dir)))
		}
	}
	return nil
}

// HasPermits reports whether a Job's pod may have containers that can still start. It is false for other pods.
func (c *Config) HasPermits(p *corev1.Pod) bool {
	return slices.ContainsFunc(startedOnce(p), func(name string) bool {
		_, err := os.Stat(filepath.Join(c.Dir, string(p.UID), permitsDir, name))
		return !errors.Is(err, fs.ErrNotExist)
	})
}

// AllowStarts ends Begin.Held.
func (w *Worker) AllowStarts() { w.post(func(m *machine, _ time.Time) { m.held = false }) }

// usePermit removes the permit of a container, if it needs one.
func (x *executor) usePermit(container string) error {
	if !slices.Contains(startedOnce(x.pod), container) {
		return nil
	}
	switch err := file.RemoveDurably(filepath.Join(x.dir, permitsDir, container)); {
	case errors.Is(err, fs.ErrNotExist):
		return errNoPermit
	case err != nil:
		return fmt.Errorf("cannot record the start of the container: %w", err)
	}
	return nil
}

// RemoveLogs removes the logs of a Job's pod, which its worker leaves behind.
func (c *Config) RemoveLogs(p *corev1.Pod) error { return c.expirePodLogs(podLogDir(c.PodLogs, p)) }
