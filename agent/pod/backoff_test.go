package pod

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/internal/manifest"
)

// Pulls are tried again after 10 s, doubling to 300 s, however long it goes on.
func TestPullDelays(t *testing.T) {
	for failures, seconds := range map[int]time.Duration{1: 10, 2: 20, 3: 40, 4: 80, 5: 160, 6: 300, 7: 300, 1000: 300} {
		if got := pullDelays.delayAfter(failures); got != seconds*time.Second {
			t.Errorf("after %d failures: %s", failures, got)
		}
	}
}

// TestRestartDelays gives the delays of attempts that all run for the same time. The delay is up to a quarter shorter.
func TestRestartDelays(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name       string
		ran, ready time.Duration
		want       []time.Duration // the longest waits
	}{
		{"it cannot start", 0, 0, []time.Duration{
			0, 500 * ms, 1000 * ms, 2000 * ms, 4000 * ms, 8000 * ms, 16 * time.Second, 32 * time.Second, 64 * time.Second,
			128 * time.Second, 256 * time.Second, 300 * time.Second, 300 * time.Second,
		}},
		{"somebody kills it every 1.5 s", 1500 * ms, 1500 * ms, []time.Duration{0, 0, 0, 500 * ms, 2500 * ms}},
		{"it fails after 20 s and is never ready", 20 * time.Second, 0, []time.Duration{0, 0, 0, 0, 0, 0, 0, 12 * time.Second, 44 * time.Second}},
		{"it fails after 10 s", 10 * time.Second, 10 * time.Second, make([]time.Duration, 100)},
	} {
		b, at := restartBackoff{}, time.Unix(1e9, 0)
		for i, want := range c.want {
			a := attemptTimes{id: fmt.Sprint(i), startedAt: at, finishedAt: at.Add(c.ran)}
			if c.ready > 0 {
				a.readyAt = a.finishedAt.Add(-c.ready)
			}
			at = b.recordExit(a, false)
			if got := at.Sub(a.finishedAt); got > want || got < want-(want+c.ran)/4 {
				t.Errorf("%s: waits %s after attempt %d, want %s", c.name, got, i, want)
			}
		}
	}
}

func TestRestartDelaysDifferBetweenHosts(t *testing.T) {
	delays := map[time.Duration]bool{}
	for host := range 100 {
		delays[jitterByID(time.Minute, fmt.Sprint("container-", host))] = true
	}
	if len(delays) < 50 {
		t.Errorf("100 hosts have %d delays", len(delays))
	}
}

func TestClockSetBackDuringAnAttempt(t *testing.T) {
	b, now := restartBackoff{Delay: time.Second}, time.Unix(1e9, 0)
	if wait := b.recordExit(attemptTimes{startedAt: now.Add(time.Hour), readyAt: now.Add(time.Hour), finishedAt: now}, false).Sub(now); wait > time.Second {
		t.Errorf("waits %s", wait)
	}
}

// crash ends an attempt after it has run for a while, and returns how long the next one took to run.
func (b *bench) crash(attempt int, ran time.Duration) time.Duration {
	b.t.Helper()
	b.after(ran)
	exited := time.Now()
	b.fake.Exit(id("web", attempt), 1)
	for b.after(0); b.state("web") != "Running"; b.after(10 * time.Millisecond) {
	}
	return time.Since(exited)
}

// The delay is that of the pod, whatever its agent does meanwhile, and the pod says when it ends.
func TestBackOffSurvivesTheAgent(t *testing.T) {
	inBubble(t, testPod("web"), func(b *bench) {
		b.start(nil)
		synctest.Wait()
		for i := range 6 {
			b.crash(i, 0)
		}
		exited := time.Now()
		b.fake.Exit(id("web", 6), 1)
		synctest.Wait()
		expect(t, "state", b.state("web"), "CrashLoopBackOff")
		message := b.worker.Status().Message
		b.after(5 * time.Second)
		b.restart(nil)
		synctest.Wait()
		expect(t, "state", b.state("web"), "CrashLoopBackOff")
		expect(t, "message of the next agent", b.worker.Status().Message, message)
		b.after(11 * time.Second)
		expect(t, "state after 16 s", b.state("web"), "Running")
		next := b.fake.When(t, "start web-7")
		expect(t, "message", message, "container web exited after 0s (Error, exit code 1); next restart at "+next.UTC().Format(time.RFC3339))
		if waited := next.Sub(exited); waited < 12*time.Second {
			t.Errorf("the next attempt began after %s", waited)
		}

		b.after(backoffResetAfter - time.Second)
		b.restart(nil)
		expect(t, "wait after 10 s, of which the agent saw 1", b.crash(7, time.Second), 0)
	})
}

// A container that is never ready does not work, however long it runs.
func TestBackOffOfWhatIsNeverReady(t *testing.T) {
	pod := testPod("web")
	pod.Spec.Containers[0].ReadinessProbe = probe("ready")
	inBubble(t, pod, func(b *bench) {
		c := b.commands()
		c.answer("ready", 1)
		b.start(nil)
		var last time.Duration
		for i := range 8 {
			last = b.crash(i, 20*time.Second)
		}
		if last < 4*time.Second {
			t.Errorf("after eight failures it waits %s", last)
		}
		c.answer("ready", 0)
		expect(t, "wait when it was ready", b.crash(8, 30*time.Second), 0)
	})
}

// Neither does one that its liveness probe ends again and again.
func TestBackOffOfWhatIsNotAlive(t *testing.T) {
	pod := testPod("web")
	pod.Spec.Containers[0].LivenessProbe = probe("alive")
	inBubble(t, pod, func(b *bench) {
		b.commands().answer("alive", 1)
		b.start(nil)
		b.after(time.Hour)
		if restarts := b.container("web").RestartCount; restarts > 24 {
			t.Errorf("%d restarts in an hour", restarts)
		}
	})
}

// An annotation of the pod brings the kubelet's times: the first restart is immediate, then 10 s doubling to 300 s.
func TestKubernetesBackOff(t *testing.T) {
	inBubble(t, testPod("web"), func(b *bench) {
		b.start(nil)
		b.worker.Label(nil, map[string]string{manifest.AnnotationBackOff: "Kubernetes"})
		synctest.Wait()
		for i, wait := range []time.Duration{0, 10, 20, 40, 80, 160, 300, 300} {
			expect(t, fmt.Sprintf("wait before restart %d", i+1), b.crash(i, time.Minute), wait*time.Second)
			expect(t, "restartCount", b.container("web").RestartCount, int32(i+1))
		}
		expect(t, "wait after 600 s", b.crash(8, 600*time.Second), 0)
	})
}
