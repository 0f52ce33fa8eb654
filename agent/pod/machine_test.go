package pod

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"pgregory.net/rapid"

	"github.com/picketd/picket/internal/testkit/simtest"
	"github.com/picketd/picket/runtime"
)

// model is a containerd that fails at will, with the machine under test and the actions it has begun.
type model struct {
	t          *rapid.T
	pod        *corev1.Pod
	m          *machine
	now        time.Time
	containers map[string]runtime.ContainerStatus
	begun      []action
	faults     bool
	everExited map[string]bool
	missed     bool            // an exit event was lost
	warm       bool            // the pod may not run yet
	published  bool            // its host ports are
	done       map[string]bool // init containers that have done their work since the host was booted
	failed     map[string]int  // how often actions have failed since the time went on, containerd came back or the agent began
}

// drawPod has two containers, and perhaps init containers, hooks, probes and ports.
func drawPod(t *rapid.T) *corev1.Pod {
	pod := testPod("a", "b")
	if rapid.Bool().Draw(t, "ports") {
		pod.Spec.Containers[0].Ports = []corev1.ContainerPort{{HostPort: 80, ContainerPort: 80}}
	}
	for _, name := range []string{"init", "sidecar"} {
		if rapid.Bool().Draw(t, name) {
			pod.Spec.InitContainers = append(pod.Spec.InitContainers, testPod(name).Spec.Containers...)
		}
	}
	if rapid.Bool().Draw(t, "image volume") {
		pod.Spec.Volumes = []corev1.Volume{imageVolume("data", "data:1")}
	}
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			if rapid.IntRange(0, 2).Draw(t, "hostPath") == 0 {
				mountHostPath(pod, &list[i], "/srv", "")
			}
		}
	}
	always := corev1.ContainerRestartPolicyAlways
	for i := range pod.Spec.InitContainers {
		if c := &pod.Spec.InitContainers[i]; c.Name == "sidecar" {
			c.RestartPolicy = &always
			drawHooks(t, c)
		}
	}
	for i := range pod.Spec.Containers {
		drawHooks(t, &pod.Spec.Containers[i])
	}
	pod.Spec.RestartPolicy = rapid.SampledFrom([]corev1.RestartPolicy{
		corev1.RestartPolicyAlways, corev1.RestartPolicyAlways, corev1.RestartPolicyOnFailure, corev1.RestartPolicyNever,
	}).Draw(t, "restartPolicy")
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			drawRestartRules(t, &list[i])
		}
	}
	return pod
}

func drawRestartRules(t *rapid.T, c *corev1.Container) {
	if rapid.IntRange(0, 3).Draw(t, "own policy") < 3 {
		return
	}
	policy := rapid.SampledFrom([]corev1.ContainerRestartPolicy{"Never", "OnFailure"}).Draw(t, "policy")
	if c.Name == "sidecar" {
		policy = corev1.ContainerRestartPolicyAlways
	}
	setRestart(c, policy, rapid.SampledFrom([][]corev1.ContainerRestartRule{
		nil, restartRule(restartOne, codeIn, 3), restartRule(restartAll, codeIn, 3), restartRule(restartAll, codeNotIn, 0),
	}).Draw(t, "rules")...)
}

func drawHooks(t *rapid.T, c *corev1.Container) {
	c.Lifecycle = &corev1.Lifecycle{}
	if rapid.Bool().Draw(t, "postStart") {
		c.Lifecycle.PostStart = &corev1.LifecycleHandler{}
	}
	if rapid.Bool().Draw(t, "preStop") {
		c.Lifecycle.PreStop = &corev1.LifecycleHandler{}
	}
	if rapid.Bool().Draw(t, "startup probe") {
		c.StartupProbe = &corev1.Probe{}
	}
}

// TestMachineAlwaysGetsThere lets everything fail, get lost and be restarted in any order. Afterwards, when nothing fails any
// more, the pod runs, or is gone without a trace if it was stopped; and at no time is a container doubled or an id used twice.
func TestMachineAlwaysGetsThere(t *testing.T) {
	simtest.Check(t, func(t *rapid.T) {
		w := &model{
			t: t, pod: drawPod(t), warm: rapid.Bool().Draw(t, "warm"), now: time.Unix(1e9, 0), containers: map[string]runtime.ContainerStatus{},
			faults: true, everExited: map[string]bool{}, done: map[string]bool{}, failed: map[string]int{},
		}
		w.m = w.newMachine()
		for range rapid.IntRange(0, 60).Draw(t, "steps") {
			w.step()
		}
		w.settle()
		if w.m.stop != nil {
			if !w.m.gone || len(w.containers) > 0 {
				t.Fatalf("stopped, but gone=%v, left: %v", w.m.gone, w.containers)
			}
			return
		}
		got := w.m.status(testHost(), w.now)
		if w.m.finished {
			w.mustBeFinished(got.Phase)
			return
		}
		if got.Phase != corev1.PodRunning || !w.m.initialized {
			t.Fatalf("phase %s: %s", got.Phase, w.describe())
		}
		for _, c := range w.m.containers {
			if _, there := w.m.targetOf(c); !there || w.m.isDone(c) {
				continue
			}
			if got := w.containers[c.id]; !c.isReady() || c.role != roleInit && got.State != runtime.ContainerRunning {
				t.Fatalf("%s: the machine says %s, containerd %s", c.id, c.state, got.State)
			}
		}
	})
}

func (w *model) step() {
	w.plan()
	switch rapid.IntRange(0, 13).Draw(w.t, "what") {
	case 13:
		w.join()
	case 12:
		w.reboot()
	case 11:
		w.probe(rapid.Bool().Draw(w.t, "passes"))
	case 10:
		w.release()
	case 0, 1, 2, 3, 4:
		w.performOne()
	case 5:
		w.exitOne(rapid.Bool().Draw(w.t, "heard"))
	case 6:
		w.now = w.now.Add(time.Duration(rapid.IntRange(0, 400).Draw(w.t, "seconds")) * time.Second)
		clear(w.failed)
	case 7:
		w.m.containerdConnected()
		clear(w.failed)
	case 8:
		w.restart()
	case 9:
		if rapid.IntRange(0, 3).Draw(w.t, "stop") == 0 {
			w.m.stopRequested(Stop{Deadline: w.now.Add(30 * time.Second)})
		}
	}
}

func (w *model) newMachine() *machine {
	m := newMachine(w.pod, w.now)
	if w.warm {
		m.stage = StagePrepared
	}
	return m
}

// release lets a warm pod run; one that is being dropped is never released.
func (w *model) release() {
	if w.m.stop == nil {
		w.warm = false
		w.m.podReleased(w.now)
	}
}

// join has somebody look into the pod, and perhaps at what its first container does.
func (w *model) join() {
	if w.warm || len(w.pod.Spec.EphemeralContainers) == 2 {
		return
	}
	spec := testPod(fmt.Sprint("debugger-", len(w.pod.Spec.EphemeralContainers))).Spec.Containers[0]
	e := corev1.EphemeralContainer{EphemeralContainerCommon: corev1.EphemeralContainerCommon(spec)}
	if rapid.Bool().Draw(w.t, "target") {
		e.TargetContainerName = "a"
	}
	w.pod.Spec.EphemeralContainers = append(w.pod.Spec.EphemeralContainers, e)
	w.m.addEphemeral(&e)
}

func (w *model) plan() {
	actions := w.m.nextActions(w.now)
	if !w.m.endedAt.IsZero() {
		w.mustHaveEnded()
	}
	for _, a := range actions {
		if w.warm && (a.kind == actionStart || a.kind == actionSignal || a.kind == actionPublishPorts || a.kind == actionSetUpPod && !a.withoutPorts) {
			w.t.Fatalf("%s %s of a pod that may not run yet", a.kind, a.id)
		}
		switch a.kind {
		case actionCreate:
			w.mustBeWanted(a)
			if w.warm && len(a.container.VolumeMounts) > 0 {
				w.t.Fatalf("%s mounts a host path while the old pod runs", a.id)
			}
		case actionSignal:
			w.mustBeItsTurn(a)
		}
		for _, b := range w.begun {
			if a.kind == b.kind && a.id == b.id && a.image == b.image {
				w.t.Fatalf("%s %s begun twice", a.kind, a.id)
			}
			// A signal, a look and a hook are about a container whose id nothing else will have: late, they find nothing.
			harmless := []actionKind{actionEnsureImage, actionRecheckHost, actionReadMessage, actionSignal, actionInspect, actionPostStart, actionPreStop}
			if (a.kind == actionTearDownPod || a.kind == actionCleanUp) && !slices.Contains(harmless, b.kind) {
				w.t.Fatalf("%s begun while %s is on its way", a.kind, b.kind)
			}
		}
		w.begun = append(w.begun, a)
	}
}

// performOne answers one begun action, well or badly. A failure may have had its effect nevertheless.
func (w *model) performOne() {
	if len(w.begun) == 0 {
		return
	}
	i := rapid.IntRange(0, len(w.begun)-1).Draw(w.t, "which")
	a := w.begun[i]
	w.begun = slices.Delete(w.begun, i, i+1)
	var err error
	effect := true
	if w.faults && rapid.IntRange(0, 2).Draw(w.t, "fails") == 0 {
		err = rapid.SampledFrom([]error{errors.New("broken"), runtime.ErrUnavailable, runtime.ErrStart}).Draw(w.t, "error")
		effect = errors.Is(err, runtime.ErrUnavailable) && rapid.Bool().Draw(w.t, "effect")
		what := fmt.Sprint(a.kind, a.id, a.image)
		if w.failed[what]++; w.failed[what] > 2 {
			w.t.Fatalf("%s is tried without a pause", what)
		}
	}
	w.answer(a, effect, err)
}

func (w *model) answer(a action, effect bool, err error) {
	m, now := w.m, w.now
	switch a.kind {
	case actionEnsureImage:
		m.imageEnsured(a.image, runtime.Image{Ref: "x"}, err, now)
	case actionSetUpPod:
		w.published = w.published || err == nil && !a.withoutPorts
		m.podSetUp([]string{"10.0.0.1"}, err, now)
	case actionPublishPorts:
		w.published = w.published || err == nil
		m.portsPublished(err, now)
	case actionUnpublishPorts:
		w.published = w.published && err != nil
		m.portsUnpublished(err, now)
	case actionMountVolumes:
		for _, key := range volumeImages(m.pod) {
			if a.refs[key] == "" {
				w.t.Fatalf("volumes are mounted without image %s", key.Ref)
			}
		}
		m.volumesMounted(err, now)
	case actionRemountVolumes:
		m.volumesRemounted(err, now)
	case actionRefreshVolumes:
		m.volumesRefreshed(err, now)
	case actionRecheckHost:
		m.hostRechecked(nil, err, now)
	case actionReadMessage:
		m.messageRead(a.id, "bye")
	case actionTearDownPod:
		if len(w.containers) > 0 {
			w.t.Fatalf("torn down under %v", w.containers)
		}
		m.tornDown(err, now)
	case actionCleanUp:
		m.cleanedUp(err, now)
	default:
		w.answerContainer(a, effect, err)
	}
}

func (w *model) answerContainer(a action, effect bool, err error) {
	m, now := w.m, w.now
	c, exists := w.containers[a.id]
	switch a.kind {
	case actionCreate, actionTry:
		if exists || w.everExited[a.id] {
			w.t.Fatalf("%s created twice", a.id)
		}
		if effect {
			w.containers[a.id] = runtime.ContainerStatus{
				ID: a.id, Name: a.name, Attempt: a.attempt, State: runtime.ContainerCreated, CreatedAt: now, ImageRef: "x",
			}
		}
		if a.kind == actionTry {
			m.containerTried(a, "", err, now)
		} else {
			m.containerCreated(a.id, err, now)
		}
	case actionStart:
		if a.ahead && err == nil && rapid.Bool().Draw(w.t, "outdated") {
			err = errOutdated
		} else if !exists {
			err = runtime.ErrNotFound
		} else if effect && c.State == runtime.ContainerCreated {
			w.mustBeAlone(a)
			w.mustBePrepared(a)
			if hasHostPorts(w.pod) && !w.published && !w.m.finished {
				w.t.Fatalf("%s started before its ports were published", a.id)
			}
			c.State, c.StartedAt = runtime.ContainerRunning, now
			w.containers[a.id] = c
		}
		m.containerStarted(a.id, err, now)
	case actionPostStart:
		m.postStartRan(a.id, err, now)
	case actionPreStop:
		m.preStopRan(a.id, err)
	case actionSignal:
		if !exists || c.State != runtime.ContainerRunning {
			err = runtime.ErrNotFound
		} else if effect {
			w.end(a.id, 3, true)
		}
		m.containerSignalled(a.id, err, now)
	case actionInspect:
		if !exists && err == nil {
			err = runtime.ErrNotFound
		}
		m.containerInspected(a.id, c, err, now)
	case actionRemove:
		if effect {
			delete(w.containers, a.id)
		}
		m.containerRemoved(a.id, err, now)
	}
}

func (w *model) end(id string, code int32, heard bool) {
	c := w.containers[id]
	c.State, c.ExitCode, c.FinishedAt = runtime.ContainerExited, code, w.now
	w.containers[id] = c
	w.everExited[id] = true
	w.missed = w.missed || !heard
	if code == 0 {
		w.done[c.Name] = true
	}
	if heard {
		w.m.containerExited(id, exit{code: code, at: w.now})
	}
}

func (w *model) exitOne(heard bool) {
	for _, id := range slices.Sorted(maps.Keys(w.containers)) {
		if w.containers[id].State == runtime.ContainerRunning && rapid.Bool().Draw(w.t, "exits") {
			w.end(id, rapid.SampledFrom([]int32{0, 3}).Draw(w.t, "code"), heard)
			return
		}
	}
}

// probe has every probe that is to be run answer.
func (w *model) probe(passes bool) {
	for _, p := range w.m.desiredProbes() {
		w.m.probeReported(probeReport{id: p.id, kind: p.kind, passing: passes, failed: !passes, thresholdReached: !passes}, w.now)
	}
}

// reboot leaves containers without tasks, and a new agent.
func (w *model) reboot() {
	w.cutOff()
	for id, c := range w.containers {
		w.everExited[id] = w.everExited[id] || c.State == runtime.ContainerRunning
		c.State = runtime.ContainerUnknown
		w.containers[id] = c
	}
	clear(w.done)
	w.published = false
	w.begin()
}

// restart is a new agent; what was begun is cut off, and status.json may be lost.
func (w *model) restart() {
	w.cutOff()
	w.begin()
}

// cutOff ends what was begun, done or not.
func (w *model) cutOff() {
	for _, a := range w.begun { // what was on its way may still arrive
		if a.kind == actionCreate || a.kind == actionTry || a.kind == actionStart || a.kind == actionRemove {
			w.answer(a, rapid.Bool().Draw(w.t, "arrives"), runtime.ErrUnavailable)
		}
	}
	w.begun = nil
}

func (w *model) begin() {
	known := w.m.toCheckpoint(w.m.status(testHost(), w.now))
	stop := w.m.stop
	clear(w.failed)
	w.m = w.newMachine()
	var adopted []runtime.ContainerStatus
	for _, id := range slices.Sorted(maps.Keys(w.containers)) {
		c := w.containers[id]
		if c.State != runtime.ContainerUnknown && w.faults && rapid.IntRange(0, 3).Draw(w.t, "silent") == 0 {
			c.State, c.StartedAt, c.FinishedAt, c.ExitCode = runtime.ContainerSilent, time.Time{}, time.Time{}, 0
		}
		adopted = append(adopted, c)
	}
	data, err := json.Marshal(known)
	if err != nil {
		w.t.Fatal(err)
	}
	read := &checkpoint{}
	if err := json.Unmarshal(data, read); err != nil {
		w.t.Fatal(err)
	}
	w.m.restore(read, adopted, w.now)
	w.m.stop = stop
}

// settle ends all faults and lets time pass until nothing is left to do.
func (w *model) settle() {
	w.faults = false
	w.release()
	if w.missed {
		w.m.containerdConnected() // package runtime promises it after it has lost events
	}
	for range 200 {
		moment := 0
		for w.plan(); len(w.begun) > 0; w.plan() {
			if moment++; moment > 1000 {
				w.t.Fatalf("no end of %v: %s", w.begun, w.describe())
			}
			w.performOne()
		}
		w.m.status(testHost(), w.now)
		if w.m.stop == nil && w.workOn() {
			continue
		}
		if w.m.wakeAt.IsZero() {
			return
		}
		if !w.m.wakeAt.After(w.now) {
			w.t.Fatalf("woken for the past: now %v, wake %v", w.now, w.m.wakeAt)
		}
		w.now = w.m.wakeAt
	}
	w.t.Fatalf("still waiting for %v: %s", w.m.wakeAt, w.describe())
}

// workOn lets what runs do what it is for: init containers end well, probes succeed.
func (w *model) workOn() (more bool) {
	for _, id := range slices.Sorted(maps.Keys(w.containers)) {
		if c := w.m.byID(id); c != nil && c.role == roleInit && c.state == running && c.kill == nil && w.containers[id].State == runtime.ContainerRunning {
			w.end(id, 0, true)
			more = true
		}
	}
	for _, p := range w.m.desiredProbes() {
		more = more || p.kind == startupProbe
	}
	w.probe(true)
	return more
}

func (w *model) describe() string {
	text := fmt.Sprintf("begun %v", w.begun)
	for _, c := range w.m.containers {
		text += fmt.Sprintf("\n%s %s kill=%+v inspect=%v %v; containerd: %s", c.id, c.state, c.kill, c.needsInspect, c.inspecting, w.containers[c.id].State)
	}
	for _, r := range w.m.removals {
		text += fmt.Sprintf("\nremain %+v", *r)
	}
	return text
}
