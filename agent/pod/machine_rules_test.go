package pod

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/runtime"
)

// What TestMachineAlwaysGetsThere holds the machine to at every step.

// mustBeWanted: what is not to be started again is not.
func (w *model) mustBeWanted(a action) {
	c := w.m.byName(a.name)
	once := c.role == roleEphemeral || c.role == roleMain && w.pod.Spec.RestartPolicy == corev1.RestartPolicyNever && !manifest.OverridesRestartPolicy(&w.pod.Spec)
	if once && a.attempt > 0 {
		w.t.Fatalf("%s is started again", a.name)
	}
	if a.target != "" && w.m.byID(a.target) == nil {
		w.t.Fatalf("%s is to see the processes of %s, which is over", a.id, a.target)
	}
}

func (w *model) mustBeAlone(a action) {
	for _, c := range w.containers {
		if c.Name == a.name && c.State == runtime.ContainerRunning {
			w.t.Fatalf("%s started beside %s", a.id, c.ID)
		}
	}
}

// mustBePrepared: what init containers do is done when a main container starts.
func (w *model) mustBePrepared(a action) {
	if w.m.byName(a.name).role == roleEphemeral {
		return
	}
	for i, c := range w.pod.Spec.InitContainers {
		if w.m.byName(a.name).role == roleInit && w.pod.Spec.InitContainers[i].Name == a.name {
			return
		}
		if w.m.byName(c.Name).role == roleInit && !w.done[c.Name] {
			w.t.Fatalf("%s started before %s was done", a.name, c.Name)
		}
	}
}

// mustBeItsTurn: in a pod that stops, a sidecar is told to end after the others unless time is up.
func (w *model) mustBeItsTurn(a action) {
	if w.m.stop == nil || a.name != "sidecar" || a.signal == "SIGKILL" || !w.now.Before(w.m.byID(a.id).kill.deadline) {
		return
	}
	for _, c := range w.containers {
		if c.State == runtime.ContainerRunning && w.m.byID(c.ID) != nil && w.m.byID(c.ID).role == roleMain && w.m.byID(c.ID).state == running {
			w.t.Fatalf("the sidecar is ended before %s", c.ID)
		}
	}
}

func (w *model) mustHaveEnded() {
	for _, c := range w.containers {
		if c.State == runtime.ContainerRunning {
			w.t.Fatalf("ended while %s runs", c.ID)
		}
	}
	if w.published && hasHostPorts(w.pod) {
		w.t.Fatalf("ended while its ports are published")
	}
}

// mustBeFinished: nothing runs of a pod that has come to its end, and it failed if one of its containers did.
func (w *model) mustBeFinished(phase corev1.PodPhase) {
	want := corev1.PodSucceeded
	for _, c := range w.m.containers {
		if w.containers[c.id].State == runtime.ContainerRunning {
			w.t.Fatalf("%s runs in a pod that has come to its end", c.id)
		}
		if t := c.terminated; t != nil && t.ExitCode != 0 && (c.role == roleMain || c.role == roleInit) {
			want = corev1.PodFailed
		}
	}
	if phase != want || w.pod.Spec.RestartPolicy == corev1.RestartPolicyAlways && !manifest.OverridesRestartPolicy(&w.pod.Spec) {
		w.t.Fatalf("a pod with restartPolicy %s is %s, want %s: %s", w.pod.Spec.RestartPolicy, phase, want, w.describe())
	}
}
