package workload

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/pki"
)

func TestAnUndoThatRestoresNothingIsRefused(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(agenttest.SecretOf("used", "one") + "\n---\n" + agenttest.WebWithSecret("busybox:1"))
		undo := func(dryRun ...string) error {
			first, sets := f.door.Entries()[agenttest.Web].Revisions[0], f.Client(f.door, pki.Admin).AppsV1().DaemonSets("default")
			_, err := sets.Patch(t.Context(), "web", types.StrategicMergePatchType, first.Data.Raw, metav1.PatchOptions{DryRun: dryRun})
			return err
		}
		f.door.Apply(agenttest.SecretOf("used", "two"))
		f.door.After(time.Minute)
		f.Must(undo(metav1.DryRunAll)) // the earlier contents still exist

		f.door.After(20 * time.Minute)
		for _, err := range []error{undo(metav1.DryRunAll), undo()} {
			if err == nil || !strings.Contains(err.Error(), "would change nothing") || !strings.Contains(err.Error(), "used") {
				t.Errorf("the undo gets %v", err)
			}
		}

		f.door.Apply(agenttest.WebWithSecret("busybox:2"))
		f.awaitImage("busybox:2")
		f.Must(undo()) // it restores the image
		f.awaitImage("busybox:1")
	})
}

func TestAnUndoToAWithdrawnSecretIsRefused(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(agenttest.SecretOf("used", "one") + "\n---\n" + agenttest.WebWithSecret("busybox:1"))
		f.Must(f.door.WithdrawSecret("used"))
		f.door.After(5 * time.Second)
		f.door.Apply(agenttest.SecretOf("used", "two"))
		f.door.After(10 * time.Second)

		first, sets := f.door.Entries()[agenttest.Web].Revisions[0], f.Client(f.door, pki.Admin).AppsV1().DaemonSets("default")
		_, err := sets.Patch(t.Context(), "web", types.StrategicMergePatchType, first.Data.Raw, metav1.PatchOptions{})
		if err == nil || !strings.Contains(err.Error(), "would change nothing") {
			t.Errorf("the undo gets %v", err)
		}
	})
}
