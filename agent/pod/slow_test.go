package pod

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/runtime"
)

func TestASlowStepNamesItsSubject(t *testing.T) {
	for call, want := range map[string]string{
		"image":  "waiting for the pull of image busybox",
		"setup":  "waiting for the pod's namespaces and network",
		"create": "waiting for containerd to create container web",
		"start":  "waiting for containerd to start container web",
	} {
		inBubble(t, testPod("web"), func(b *bench) {
			message := func() string {
				synctest.Wait()
				if w := b.worker.Status().ContainerStatuses[0].State.Waiting; w != nil {
					return w.Reason + ": " + w.Message
				}
				return "running"
			}
			b.fake.SetHang(call, true)
			b.start(nil)
			time.Sleep(5 * time.Second)
			expect(t, "the state of a step that has just begun", message(), "ContainerCreating: ")
			time.Sleep(time.Minute)
			expect(t, "the state of a slow step", message(), "ContainerCreating: "+want)
			if call == "image" {
				return // a pull has no time limit, and its own events
			}
			expect(t, "warnings", strings.Count(b.eventLog(), want), 1)
			b.fake.SetHang(call, false)
			time.Sleep(5 * time.Minute)
			expect(t, "the state after the next try", message(), "running")
		})
	}
}

// A system call on a dead mount ignores the time limit. The update must not wait for it in silence.
func TestAPreparationThatIgnoresItsTimeLimitIsTrouble(t *testing.T) {
	warmly(t, testPod("web"), StagePrepared, func(b *bench) {
		stuck := make(chan struct{})
		b.cfg.Runtime = stuckRuntime{b.cfg.Runtime, stuck}
		b.start(nil)
		time.Sleep(3 * time.Minute)
		b.expectTold("not prepared", "CreateContainerError: waiting for containerd to create container web")
		close(stuck)
	})
}

type stuckRuntime struct {
	Runtime
	until <-chan struct{}
}

func (r stuckRuntime) CreateContainer(ctx context.Context, _ runtime.ContainerConfig) error {
	<-r.until
	return ctx.Err()
}
