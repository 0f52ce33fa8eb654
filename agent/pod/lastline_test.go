package pod

import (
	"context"
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/sys/chans"
)

// The termination message is read from the complete log, also by an agent that starts after the exit was recorded.
func TestTerminationMessageHasTheLastLine(t *testing.T) {
	for _, restart := range []bool{false, true} {
		pod := testPod("web")
		pod.Spec.RestartPolicy = corev1.RestartPolicyNever
		pod.Spec.Containers[0].TerminationMessagePolicy = corev1.TerminationMessageFallbackToLogsOnError
		inBubble(t, pod, func(b *bench) {
			b.cfg.FlushLog = func(ctx context.Context, id string) error {
				if !chans.Sleep(ctx, time.Second) {
					return ctx.Err()
				}
				return os.WriteFile(b.fake.Config(id).LogPath, []byte("2026-01-02T15:04:05.1Z stderr P fatal\n"), 0o600)
			}
			b.start(nil)
			synctest.Wait()
			b.fake.Exit(id("web", 0), 1)
			synctest.Wait()
			if restart {
				b.restart(nil)
			}
			time.Sleep(2 * time.Second)
			expect(t, "message", b.container("web").State.Terminated.Message, "fatal")
		})
	}
}

// The flush of a log deletes the container's task. Its successor must not compete with that.
func TestExitIsRecordedAtOnceAndFlushedAfterTheNextStart(t *testing.T) {
	inBubble(t, testPod("web"), func(b *bench) {
		steps := make(chan string, 10)
		b.cfg.RecordExit = func(*corev1.Pod, Exit) { steps <- "record" }
		b.cfg.FlushLog = func(context.Context, string) error {
			steps <- "flush"
			return nil
		}
		taken := func() (list []string) {
			synctest.Wait()
			for len(steps) > 0 {
				list = append(list, <-steps)
			}
			return list
		}
		b.start(nil)
		synctest.Wait()

		b.fake.Exit(id("web", 0), 1)
		expect(t, "at the exit", fmt.Sprint(taken()), "[record]")
		expect(t, "the next attempt", b.state("web"), "Running")
		time.Sleep(time.Second)
		expect(t, "later", fmt.Sprint(taken()), "[flush record]")

		b.fake.Exit(id("web", 1), 1)
		expect(t, "at the second exit", fmt.Sprint(taken()), "[record]")
		b.worker.Abandon()
		expect(t, "when the agent stops", fmt.Sprint(taken()), "[flush record]")
	})
}
