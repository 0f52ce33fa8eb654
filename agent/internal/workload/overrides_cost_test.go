package workload

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// costlyWeb has overrides that merge a list of 150 items. More than 219 of them exceed the limit.
func costlyWeb(count int) string {
	var list, mounts []string
	for i := range count {
		list = append(list, fmt.Sprintf("{nodes: rack=r%d, spec: {containers: [{name: web, volumeMounts: [{name: c, mountPath: /more}]}]}}", i))
	}
	for i := range 150 {
		mounts = append(mounts, fmt.Sprintf("{name: c, mountPath: /m%d}", i))
	}
	return strings.NewReplacer(
		"metadata: {labels: {app: web}}", "metadata: {labels: {app: web}, annotations: {picket.io/overrides: '["+strings.Join(list, ", ")+"]'}}",
		"{name: web, image:", "{name: web, volumeMounts: ["+strings.Join(mounts, ", ")+"], image:",
		"hostNetwork: true", "hostNetwork: true\n      nodeName: elsewhere\n      volumes: [{name: c, emptyDir: {}}]",
	).Replace(agenttest.WebOf("busybox:1", ""))
}

func TestStoredOverridesBeyondTheLimitStayUsable(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithJobs(t, 1, 0, func(t *testing.T, f *agenttest.JobFleet) {
		h, ctx, stored := f.Hosts[0], t.Context(), costlyWeb(230)
		client := f.Client(h, pki.Admin).AppsV1().DaemonSets("default")
		create := func(text string) error {
			_, err := client.Create(ctx, h.Objects(text)[0].(*appsv1.DaemonSet), metav1.CreateOptions{})
			return err
		}
		update := func(text string) error {
			_, err := client.Update(ctx, h.Objects(text)[0].(*appsv1.DaemonSet), metav1.UpdateOptions{})
			return err
		}
		patch := func(text string) error {
			_, err := client.Patch(ctx, "web", types.StrategicMergePatchType, []byte(text), metav1.PatchOptions{})
			return err
		}
		file := func(text string) error {
			return filesync.NewConsumer(h.Loop.FileSync).Apply(ctx, manifest.FileChange{Path: "web.yaml", File: manifest.File{Objects: h.Objects(text)}})
		}
		accepted := func(what string, err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("%s is refused: %v", what, err)
			}
			h.After(5 * time.Second)
		}
		refused := func(what string, err error) {
			t.Helper()
			if !strings.Contains(fmt.Sprint(err), "merge too many list items") {
				t.Fatalf("%s returns %v", what, err)
			}
		}
		refused("a new DaemonSet", create(stored))
		refused("a new file", file(stored))

		h.Apply(stored) // without validation, like a release that has no limit
		accepted("the unchanged file", file(stored))
		accepted("the unchanged manifest", update(stored))
		accepted("a restart", patch(`{"spec":{"template":{"metadata":{"annotations":{"kubectl.kubernetes.io/restartedAt":"now"}}}}}`))
		accepted("a new image", patch(`{"spec":{"template":{"spec":{"containers":[{"name":"web","image":"busybox:2"}]}}}}`))
		refused("another override", update(costlyWeb(231)))
		saved := h.Backup()

		accepted("a simpler template", update(costlyWeb(1)))
		undoByAPI(f.Fleet, h)
		accepted("a simpler file", file(costlyWeb(2)))
		accepted("the earlier file", file(stored))
		if got := h.DaemonSet("web").Spec.Template.Annotations["picket.io/overrides"]; !strings.Contains(got, "rack=r229") {
			t.Errorf("the earlier file has left %s", got)
		}
		accepted("the deletion", client.Delete(ctx, "web", metav1.DeleteOptions{}))
		accepted("replace --force", create(stored))
		accepted("the deletion", client.Delete(ctx, "web", metav1.DeleteOptions{}))
		if outcomes, told := h.Restore(saved.Objects, backup.Options{}); outcomes[backup.Restored] != 1 {
			t.Errorf("the restore returns %v: %s", outcomes, told)
		}
	})
}
