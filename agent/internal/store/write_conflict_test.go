package store

import (
	"testing"
	"testing/synctest"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
)

// While pods crash on a busy host, the status changes during every attempt of the write that would correct them.
func TestAWriteThatWaitsForTheLoopIgnoresChangesOfTheStatus(t *testing.T) {
	for what, tt := range map[string]struct {
		change    func(*appsv1.DaemonSet)
		conflicts bool
	}{
		"status":   {func(ds *appsv1.DaemonSet) { ds.Status.NumberReady++ }, false},
		"spec":     {func(ds *appsv1.DaemonSet) { ds.Spec.MinReadySeconds++ }, true},
		"metadata": {func(ds *appsv1.DaemonSet) { ds.Labels = map[string]string{"theirs": "1"} }, true},
	} {
		agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
			h.Apply(agenttest.WebOf("busybox", ""))
			mine, theirs, result := h.DaemonSet("web").DeepCopy(), h.DaemonSet("web").DeepCopy(), make(chan error, 1)
			mine.Labels = map[string]string{"mine": "1"}
			tt.change(theirs)
			if err := h.Loop.Do(t.Context(), func() error {
				go func() {
					_, err := (&agent.Backend{Loop: h.Loop}).Write(t.Context(), cache.Write{
						Resource: objects.ResourceDaemonSets, Namespace: mine.Namespace, Name: mine.Name, Object: mine, ResourceVersion: mine.ResourceVersion,
					})
					result <- err
				}()
				synctest.Wait()
				h.Loop.Cache.Set(objects.ResourceDaemonSets, theirs)
				return nil
			}); err != nil {
				t.Fatal(err)
			}
			if err := <-result; apierrors.IsConflict(err) != tt.conflicts || !tt.conflicts && err != nil {
				t.Errorf("after a change of the %s, the write returns %v", what, err)
			}
		})
	}
}
