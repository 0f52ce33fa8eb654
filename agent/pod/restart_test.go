package pod

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/runtime"
)

const (
	restartOne = corev1.ContainerRestartRuleActionRestart
	restartAll = corev1.ContainerRestartRuleActionRestartAllContainers
	codeIn     = corev1.ContainerRestartRuleOnExitCodesOpIn
	codeNotIn  = corev1.ContainerRestartRuleOnExitCodesOpNotIn
)

func restartRule(action corev1.ContainerRestartRuleAction, op corev1.ContainerRestartRuleOnExitCodesOperator, code int32) []corev1.ContainerRestartRule {
	return []corev1.ContainerRestartRule{{Action: action, ExitCodes: &corev1.ContainerRestartRuleOnExitCodes{Operator: op, Values: []int32{code}}}}
}

func setRestart(c *corev1.Container, policy corev1.ContainerRestartPolicy, rules ...corev1.ContainerRestartRule) {
	c.RestartPolicy, c.RestartPolicyRules = &policy, rules
}

// restartSummary returns the phase, the condition AllContainersRestarting, and each container's state and restart count.
func (b *bench) restartSummary() string {
	synctest.Wait()
	s := b.worker.Status()
	text := string(s.Phase)
	for _, c := range s.Conditions {
		if c.Type == corev1.AllContainersRestarting {
			text += " " + string(c.Status)
		}
	}
	for _, c := range slices.Concat(s.InitContainerStatuses, s.ContainerStatuses) {
		text += fmt.Sprintf("; %s %d", stateOf(c), c.RestartCount)
	}
	return text
}

func TestContainerRestartPolicies(t *testing.T) {
	const restarted = "Running; Running 1"
	for name, c := range map[string]struct {
		pod   corev1.RestartPolicy
		own   corev1.ContainerRestartPolicy
		rules []corev1.ContainerRestartRule
		code  int32
		want  string
	}{
		"Always":             {"Never", "Always", nil, 0, restarted},
		"Never":              {"Always", "Never", nil, 1, "Failed; Terminated Error 0"},
		"OnFailure, success": {"Always", "OnFailure", nil, 0, "Succeeded; Terminated Completed 0"},
		"OnFailure, failure": {"Never", "OnFailure", nil, 1, restarted},
		"In matches":         {"Never", "Never", restartRule(restartOne, codeIn, 42), 42, restarted},
		"In does not match":  {"Always", "Never", restartRule(restartOne, codeIn, 42), 1, "Failed; Terminated Error 0"},
		"NotIn matches":      {"Never", "Never", restartRule(restartOne, codeNotIn, 42), 0, restarted},
	} {
		t.Run(name, func(t *testing.T) {
			pod := testPod("web")
			pod.Spec.RestartPolicy = c.pod
			setRestart(&pod.Spec.Containers[0], c.own, c.rules...)
			inBubble(t, pod, func(b *bench) {
				b.start(nil)
				synctest.Wait()
				b.fake.Exit(id("web", 0), c.code)
				expect(t, "after the exit", b.restartSummary(), c.want)
				b.restart(nil)
				expect(t, "after a restart of the agent", b.restartSummary(), c.want)
			})
		})
	}
}

func TestInitContainerWithPolicyNeverFailsThePod(t *testing.T) {
	pod := initPod("init")
	setRestart(&pod.Spec.InitContainers[0], "Never")
	inBubble(t, pod, func(b *bench) {
		b.start(nil)
		synctest.Wait()
		b.fake.Exit(id("init", 0), 1)
		expect(t, "pod", b.restartSummary(), "Failed; Terminated Error 0; PodInitializing 0; PodInitializing 0")
	})
}

func TestRestartAllContainers(t *testing.T) {
	for _, source := range []string{"web", "sidecar"} {
		pod := initPod("init", "sidecar+")
		pod.Spec.RestartPolicy = corev1.RestartPolicyNever
		setRestart(&pod.Spec.InitContainers[1], "Always", restartRule(restartAll, codeNotIn, 0)...)
		setRestart(&pod.Spec.Containers[0], "Never", restartRule(restartAll, codeIn, 42)...)
		inBubble(t, pod, func(b *bench) {
			b.fake.SetDeaf("log-0")
			b.start(nil)
			synctest.Wait()
			b.fake.Exit(id("init", 0), 0)
			synctest.Wait()
			b.fake.Exit(id(source, 0), 42)
			const stopping = "Running True; Terminated Completed 0; RestartingAllContainers 0; RestartingAllContainers 0; Running 0"
			expect(t, "stopping", b.restartSummary(), stopping)
			b.restart(nil)
			expect(t, "stopping, new agent", b.restartSummary(), stopping)
			time.Sleep(minimumGrace)
			const initializing = "Pending False; Running 1; RestartingAllContainers 0; RestartingAllContainers 0; RestartingAllContainers 0"
			expect(t, "initializing", b.restartSummary(), initializing)
			b.restart(nil)
			expect(t, "initializing, new agent", b.restartSummary(), initializing)
			b.fake.Exit(id("init", 1), 0)
			expect(t, "restarted", b.restartSummary(), "Running False; Terminated Completed 1; Running 1; Running 1; Running 1")
			expect(t, "last reason", b.container("log").LastTerminationState.Terminated.Reason, "RestartingAllContainers")

			b.fake.Exit(id("web", 1), 0)
			b.fake.Exit(id("log", 1), 0)
			const finished = "Succeeded False; Terminated Completed 1; Terminated Error 1; Terminated Completed 1; Terminated Completed 1"
			expect(t, "finished", b.restartSummary(), finished)
			b.restart(nil)
			expect(t, "finished, although the sidecar's exit matches its rule", b.restartSummary(), finished)
		})
	}
}

// A container that exits at once does not keep the later ones from running, and its restarts back off.
func TestRestartAllAfterImmediateExit(t *testing.T) {
	pod := testPod("web", "log")
	setRestart(&pod.Spec.Containers[0], "Never", restartRule(restartAll, codeIn, 42)...)
	m := newMachine(pod, time.Unix(1e9, 0))
	w := &model{m: m, now: m.startTime}
	var started []string
	for actions := m.nextActions(w.now); len(actions) > 0 && len(started) < 5; actions = m.nextActions(w.now) {
		for _, a := range actions {
			switch a.kind {
			case actionCreate:
				m.containerCreated(a.id, nil, w.now)
			case actionStart:
				started = append(started, fmt.Sprint(a.name, a.attempt))
				if m.containerStarted(a.id, nil, w.now); a.name == "web" {
					m.containerExited(a.id, exit{code: 42, at: w.now})
				}
			case actionSignal:
				m.containerExited(a.id, exit{code: 143, at: w.now})
			default:
				w.answer(a, true, nil)
			}
		}
	}
	expect(t, "starts without a delay", strings.Join(started, " "), "web0 log0 web1 log1")
	expect(t, "state", stateOf(m.status(testHost(), w.now).ContainerStatuses[0]), "CrashLoopBackOff")
}

func TestStoppedContainerOfADaemonSetIsExplained(t *testing.T) {
	pod := testPod("web", "log")
	setRestart(&pod.Spec.Containers[1], "Never")
	inBubble(t, pod, func(b *bench) {
		b.start(nil)
		synctest.Wait()
		b.fake.Exit(id("log", 0), 0)
		expect(t, "pod", b.restartSummary(), "Running; Running 0; Terminated Completed 0")
		expect(t, "message", b.worker.Status().Message,
			"Completed: container log exited with code 0, and its restartPolicy does not restart it; delete the pod to run it again")
	})
}

// Earlier releases ignored a container's restartPolicy Always. What they left stopped stays stopped; later exits follow the policy.
func TestUpgradeStartsNoStoppedContainer(t *testing.T) {
	pod := testPod("web", "log")
	pod.Spec.RestartPolicy = corev1.RestartPolicyNever
	inBubble(t, pod, func(b *bench) {
		b.start(nil)
		synctest.Wait()
		b.fake.Exit(id("web", 0), 1)
		synctest.Wait()
		setRestart(&pod.Spec.Containers[0], "Always")
		setRestart(&pod.Spec.Containers[1], "Always")
		for range 2 {
			b.restart(nil)
			expect(t, "upgraded", b.restartSummary(), "Running; Terminated Error 0; Running 0")
		}
		b.fake.Exit(id("log", 0), 1)
		expect(t, "a later exit", b.restartSummary(), "Running; Terminated Error 0; Running 1")
	})
}

// A client that waits for the final phase finds the termination message.
func TestFinalPhaseWaitsForTheMessage(t *testing.T) {
	pod := testPod("web")
	pod.Spec.RestartPolicy = corev1.RestartPolicyNever
	pod.Spec.Containers[0].TerminationMessagePolicy = corev1.TerminationMessageFallbackToLogsOnError
	inBubble(t, pod, func(b *bench) {
		b.cfg.FlushLog = func(ctx context.Context, _ string) error {
			chans.Sleep(ctx, time.Second)
			return nil
		}
		b.start(nil)
		synctest.Wait()
		b.fake.Exit(id("web", 0), 1)
		expect(t, "while the log is flushed", b.restartSummary(), "Running; Terminated Error 0")
		time.Sleep(time.Second)
		expect(t, "afterwards", b.restartSummary(), "Failed; Terminated Error 0")
		b.restart(nil)
		expect(t, "while a new agent reads the message again", b.restartSummary(), "Failed; Terminated Error 0")
	})
}

func TestPostStartOfAContainerThatExitedAtOnce(t *testing.T) {
	pod := testPod("web")
	pod.Spec.RestartPolicy = corev1.RestartPolicyNever
	pod.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PostStart: &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: []string{"hook"}}}}
	inBubble(t, pod, func(b *bench) {
		b.fake.SetExec(func(id string, _ runtime.ExecConfig) (int, error) {
			b.fake.QuietExit(id, 0)
			return 0, runtime.ErrNotFound
		})
		b.start(nil)
		time.Sleep(podDelayMin)
		expect(t, "pod", b.restartSummary(), "Succeeded; Terminated Completed 0")
		expect(t, "failed hooks", b.reported("FailedPostStartHook"), 0)
	})
}
