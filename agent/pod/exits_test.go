package pod

import (
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

func TestLostExitIsUnknown(t *testing.T) {
	for what, lose := range map[string]func(*runtimetest.Fake){
		"the shim died":         (*runtimetest.Fake).Reboot,
		"the container is gone": func(f *runtimetest.Fake) { f.Forget(id("web", 0)) },
	} {
		t.Run(what, func(t *testing.T) {
			inBubble(t, testPod("web"), func(b *bench) {
				b.start(nil)
				synctest.Wait()
				lose(b.fake)
				b.worker.Event(runtime.Event{Kind: runtime.EventConnected})
				synctest.Wait()
				last := b.container("web").LastTerminationState.Terminated
				expect(t, "last", fmt.Sprint(last.Reason, last.ExitCode), "Unknown255")
				expect(t, "state", b.state("web"), "Running")
			})
		})
	}
}

// A container whose log writer has died is started again: when that is heard, and when it was not, as by an agent that is just starting.
func TestLogWriterLost(t *testing.T) {
	for name, learn := range map[string]func(b *bench){
		"heard": func(b *bench) {
			b.worker.Event(runtime.Event{Kind: runtime.EventLogWriterLost, ContainerID: id("web", 0)})
		},
		"found by the next": func(b *bench) { b.fake.LoseLogWriter(id("web", 0)); b.restart(nil) },
		"events were lost": func(b *bench) {
			b.fake.LoseLogWriter(id("web", 0))
			b.worker.Event(runtime.Event{Kind: runtime.EventConnected})
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, testPod("web"), func(b *bench) {
				b.start(nil)
				synctest.Wait()
				learn(b)
				synctest.Wait()
				if web := b.container("web"); web.RestartCount != 1 || web.LastTerminationState.Terminated.Reason != "LogWriterLost" {
					t.Errorf("%+v", web)
				}
			})
		})
	}
}

func TestOOMKilled(t *testing.T) {
	for name, happens := range map[string]func(exit, oom func()){
		"heard before the exit": func(exit, oom func()) { oom(); exit() },
		"heard after it":        func(exit, oom func()) { exit(); oom() },
		"heard when the next attempt runs": func(exit, oom func()) {
			exit()
			synctest.Wait()
			oom()
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, testPod("web"), func(b *bench) {
				b.start(nil)
				synctest.Wait()
				happens(func() { b.fake.Exit(id("web", 0), 137) },
					func() { b.worker.Event(runtime.Event{Kind: runtime.EventOOM, ContainerID: id("web", 0)}) })
				synctest.Wait()
				expect(t, "reason", b.container("web").LastTerminationState.Terminated.Reason, "OOMKilled")
				b.fake.Exit(id("web", 1), 1)
				synctest.Wait()
				expect(t, "reason of the next", b.container("web").LastTerminationState.Terminated.Reason, "Error")
			})
		})
	}
}

func TestTerminationMessage(t *testing.T) {
	pod := testPod("web")
	pod.Spec.Containers[0].TerminationMessagePolicy = corev1.TerminationMessageFallbackToLogsOnError
	inBubble(t, pod, func(b *bench) {
		b.start(nil)
		synctest.Wait()
		write := func(path, text string) {
			t.Helper()
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		message := func() string { return b.container("web").LastTerminationState.Terminated.Message }
		write(b.worker.exec.messagePath("web", 0), "out of cheese")
		b.fake.Exit(id("web", 0), 1)
		synctest.Wait()
		expect(t, "from the file", message(), "out of cheese")
		time.Sleep(10 * time.Second)

		log := b.fake.Config(id("web", 1)).LogPath
		write(log, "2026-01-02T15:04:05.1Z stdout F first\n2026-01-02T15:04:05.2Z stderr P sec\n2026-01-02T15:04:05.2Z stderr F ond\n")
		b.fake.Exit(id("web", 1), 1)
		time.Sleep(10 * time.Second)
		synctest.Wait()
		expect(t, "from the log", message(), "first\nsecond\n")
	})
}

func TestMemoryLimitTooLowToStart(t *testing.T) {
	unlimited, tiny, enough := testPod("web"), testPod("web"), testPod("web")
	tiny.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("512m")}
	enough.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("512Mi")}
	const kernel = "mkdir /sys/fs/cgroup/memory/picket/pod1/1-web-0: cannot allocate memory"
	for _, c := range []struct {
		pod  *corev1.Pod
		err  error
		want string
	}{
		{unlimited, fmt.Errorf("%w: %s", runtime.ErrStart, kernel), "process could not be started: " + kernel},
		{enough, fmt.Errorf("%w: %s", runtime.ErrStart, kernel), "process could not be started: " + kernel},
		{tiny, fmt.Errorf("%w: no such command", runtime.ErrStart), "process could not be started: no such command"},
		{tiny, fmt.Errorf("%w: %s", runtime.ErrStart, kernel), "resources.limits.memory is 512m (1 B), which is too little to start a container " +
			"(use Mi for mebibytes): process could not be started: " + kernel},
	} {
		m := newMachine(c.pod, time.Unix(0, 0))
		m.containers[0].state = creating
		m.containerCreated(m.containers[0].id, c.err, time.Unix(1, 0))
		expect(t, "message", m.containers[0].terminated.Message, c.want)
	}
}

func TestExitBeforeTheStartHasAnswered(t *testing.T) {
	m := newMachine(testPod("web"), time.Unix(0, 0))
	c := m.containers[0]
	c.state = starting
	m.containerExited(c.id, exit{code: 4, at: time.Unix(1, 0)})
	expect(t, "state", c.state, starting)
	m.containerStarted(c.id, nil, time.Unix(1, 0))
	expect(t, "state", c.state, exited)
	expect(t, "code", c.terminated.ExitCode, 4)
}
