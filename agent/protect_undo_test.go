package agent

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cluster/pki"
)

func TestAnUndoThatRestoresNothingIsRefused(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(secretOf("used", "one") + "\n---\n" + webWithSecret("busybox:1"))
		undo := func(dryRun ...string) error {
			first, sets := f.door.entries()[web].Revisions[0], f.client(f.door, pki.Admin).AppsV1().DaemonSets("default")
			_, err := sets.Patch(t.Context(), "web", types.StrategicMergePatchType, first.Data.Raw, metav1.PatchOptions{DryRun: dryRun})
			return err
		}
		f.door.apply(secretOf("used", "two"))
		f.door.after(time.Minute)
		f.must(undo(metav1.DryRunAll)) // the earlier contents still exist

		f.door.after(20 * time.Minute)
		for _, err := range []error{undo(metav1.DryRunAll), undo()} {
			if err == nil || !strings.Contains(err.Error(), "would change nothing") || !strings.Contains(err.Error(), "used") {
				t.Errorf("the undo gets %v", err)
			}
		}

		f.door.apply(webWithSecret("busybox:2"))
		f.awaitImage("busybox:2")
		f.must(undo()) // it restores the image
		f.awaitImage("busybox:1")
	})
}
