package workload

import (
	"slices"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// Helm's hooks and many pipelines delete and create their Secret in each deployment.
func TestASecretThatIsCreatedAgainUnchanged(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withShape(t, "ss", func(f *shapedFleet) {
		before := f.containers()
		f.change(protectionStory{recreatesSecret: true})
		f.Must(f.awaitVerdict())
		f.tickFor(660) // the deletion erases nothing later
		if after := f.containers(); !slices.Equal(after, before) {
			f.T.Errorf("the containers were %q, and are %q", before, after)
		}

		f.expect(protectionStory{password: "crash-0s", recreatesSecret: true, outcome: history.RolledBack})
	})
}

func TestADeletedSecretStaysWithItsPodsForTenMinutes(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(agenttest.SecretOf("used", "one") + "\n---\n" + agenttest.WebWithSecret("busybox:1"))
		f.door.After(time.Minute)
		f.Must(f.door.Delete(objects.ResourceSecrets, "default", "used"))
		early, late, untouched := f.Hosts[2], f.Hosts[3], f.Hosts[1]
		container := untouched.Running()[0].ID

		f.door.After(7 * time.Minute)
		early.PowerCut()
		early.Boot()
		f.door.After(time.Minute)
		if !early.Runs("busybox:1") {
			t.Errorf("no pod starts after eight minutes: %s", early.Own().Reason)
		}
		if c := report.ConditionOf(f.door.DaemonSet("web"), reasons.ConfigOutdated); c.Reason != reasons.SecretDeleted {
			t.Errorf("the DaemonSet does not announce the end of its copy: %+v", c)
		}

		f.door.After(4 * time.Minute)
		if kept := f.secretSnapshots(); len(kept) > 0 {
			t.Errorf("after twelve minutes, hosts keep %q", kept)
		}
		late.PowerCut()
		late.Boot()
		f.door.After(time.Minute)
		if late.Runs("busybox:1") {
			t.Error("a pod has started with an erased Secret")
		}

		f.door.Apply(agenttest.SecretOf("used", "one"))
		f.Within(10*time.Minute, "the Secret is back", func() bool { return late.Runs("busybox:1") })
		if running := untouched.Running(); len(running) != 1 || running[0].ID != container {
			t.Errorf("the erasure has stopped a running pod: %+v", running)
		}
	})
}

func TestADeletedSecretCanBeWithdrawnLater(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(agenttest.SecretOf("used", "one") + "\n---\n" + agenttest.WebWithSecret("busybox:1"))
		f.door.After(time.Minute)
		f.Must(f.door.Delete(objects.ResourceSecrets, "default", "used"))
		f.door.After(time.Minute)
		if len(f.secretSnapshots()) != 1 {
			t.Fatalf("after the deletion, hosts keep %q", f.secretSnapshots())
		}

		otherDoor := f.Hosts[1]
		f.Must(otherDoor.WithdrawSecret("used"))
		f.door.After(2 * time.Minute)
		if kept := f.secretSnapshots(); len(kept) > 0 {
			t.Errorf("after the withdrawal, hosts keep %q", kept)
		}
		if err := otherDoor.WithdrawSecret("used"); !apierrors.IsNotFound(err) {
			t.Errorf("a second withdrawal gets %v", err)
		}
	})
}

// After a rollback, the DaemonSet lists the contents that it has skipped too.
func TestAWithdrawalAfterARollbackLeavesNoCopy(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withShape(t, "ss", func(f *shapedFleet) {
		f.expect(protectionStories["a bad ConfigMap"])
		f.Must(f.door.WithdrawSecret("login"))
		f.tickFor(120)

		for _, o := range f.door.Loop.Store.All() {
			if strings.Contains(o.Key, "/secret:") && !o.Withheld {
				f.T.Errorf("the door keeps %s", o.Key)
			}
		}
	})
}

// The first revisions of both DaemonSets have the same hash, but other IDs for the Secret.
func TestAHostThatMissesTheDeletionOfAReplacedDaemonSet(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withShape(t, "ss", func(f *shapedFleet) {
		f.change(protectionStory{recreatesSecret: true, secretType: "example.com/login"})
		f.tickFor(10)

		canary := f.Hosts[1]
		canary.Kill()
		f.Must(f.door.Delete(objects.ResourceDaemonSets, "default", "web"))
		f.tick()
		f.change(protectionStory{secretType: "example.com/login"})
		canary.Boot()

		began := time.Now()
		f.Must(f.awaitVerdict())
		if took := time.Since(began); took > time.Minute {
			f.T.Errorf("the wait ends after %s", took)
		}
	})
}
