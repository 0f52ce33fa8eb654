package workload

import (
	"crypto/sha256"
	"errors"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/runtime/runtimetest"
)

// withProtectedTags runs a test in a protected fleet that has a registry, and runs busybox:1 from the file web.yaml.
func withProtectedTags(t *testing.T, test func(t *testing.T, f *protectedFleet, registry *runtimetest.Tags)) {
	t.Helper()
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		registry := &runtimetest.Tags{}
		for _, h := range f.Hosts {
			h.Fake.UseTags(registry)
		}
		f.door.File("web.yaml", agenttest.WebOf("busybox:1", ""))
		f.AllRun(runtimetest.Digest("busybox:1", ""))
		f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn))
		test(t, f, registry)
	})
}

func (f *protectedFleet) replaceWeb(text string, dryRun ...string) error {
	ds := f.door.Objects(text)[0].(*appsv1.DaemonSet)
	_, err := f.Client(f.Hosts[1], pki.Admin).AppsV1().DaemonSets("default").Update(f.T.Context(), ds, metav1.UpdateOptions{DryRun: dryRun})
	return err
}

func (f *protectedFleet) expectRefused(text, when string) {
	f.T.Helper()
	if err := f.replaceWeb(text); !apierrors.IsInvalid(err) {
		f.T.Fatalf("%s, the failed change gets %v", when, err)
	}
}

func (f *protectedFleet) hasFailed() bool { return revisionmeta.HasFailed(f.door.DaemonSet("web")) }

// expectFailure makes a change whose containers do not start on the canary, until the update is rolled back. The restored pod starts.
func (f *protectedFleet) expectFailure(change func()) {
	f.T.Helper()
	f.Named("host-03").Fake.SetFail("start", errors.New("broken"))
	change()
	f.door.After(time.Second)
	f.Within(3*time.Minute, "the change is rolled back", f.hasFailed)
	f.Named("host-03").Fake.SetFail("start", nil)
	f.door.After(time.Minute)
}

func (f *protectedFleet) expectDigestInWaves(digest string) {
	f.T.Helper()
	f.door.After(time.Minute)
	for _, h := range f.Hosts {
		if runs := h.RunsDigest(digest); runs != (h == f.Named("host-03")) {
			f.T.Fatalf("not exactly the canary runs the new digest: %s", f.door.Why().Rollout.Message)
		}
	}
	f.door.After(2 * time.Minute)
	f.AllRun(digest)
}

func TestAFailedTagIsAcceptedWithAnotherDigest(t *testing.T) {
	for _, tag := range []string{"busybox:2", agenttest.Latest} {
		withProtectedTags(t, func(t *testing.T, f *protectedFleet, registry *runtimetest.Tags) {
			text := agenttest.WebOf(tag, "")
			f.failOnCanary(text)
			f.expectRefused(text, "with the same digest")
			registry.Move(tag, "still broken")
			f.expectFailure(func() { f.Must(f.replaceWeb(text)) })
			f.expectRefused(text, "after the second digest has failed")

			fixed := registry.Move(tag, "fixed")
			registry.SetSlow(time.Hour)
			result := make(chan error, 1)
			go func() { result <- f.replaceWeb(text) }()
			f.door.After(time.Second)
			began := time.Now()
			f.Hosts[1].Apply(shipConfig("unrelated"))
			if waited := time.Since(began); waited > time.Second {
				t.Errorf("another write has waited %s for the registry", waited)
			}
			if err := <-result; !apierrors.IsInvalid(err) {
				t.Fatalf("without a registry, the failed change gets %v", err)
			}
			registry.SetSlow(0)
			f.Must(f.replaceWeb(text, metav1.DryRunAll))
			f.Must(f.replaceWeb(text))
			f.expectDigestInWaves(fixed)
		})
	}
}

func TestAFailedTagOfTheRestoredRevisionKeepsItsDigest(t *testing.T) {
	withProtectedTags(t, func(_ *testing.T, f *protectedFleet, registry *runtimetest.Tags) {
		text := agenttest.Restarted("busybox:1", "1")
		f.failOnCanary(text)
		registry.Move("busybox:1", "2")
		f.expectRefused(text, "with IfNotPresent")
	})
}

func TestAFailedTagThatHasRunGetsTheNewDigest(t *testing.T) {
	withProtectedTags(t, func(_ *testing.T, f *protectedFleet, registry *runtimetest.Tags) {
		f.door.Apply(agenttest.WebOf(agenttest.Latest, ""))
		f.expectDigestInWaves(runtimetest.Digest(agenttest.Latest, ""))
		text := agenttest.Restarted(agenttest.Latest, "1")
		f.failOnCanary(text)
		f.expectRefused(text, "with the same digest")
		fixed := registry.Move(agenttest.Latest, "fixed")
		f.Must(f.replaceWeb(text))
		f.expectDigestInWaves(fixed)
	})
}

func TestAFailedTagInAFileIsRetriedWithAnotherDigest(t *testing.T) {
	withProtectedTags(t, func(t *testing.T, f *protectedFleet, registry *runtimetest.Tags) {
		text := agenttest.WebOf("busybox:2", "")
		f.expectFailure(func() { f.door.File("web.yaml", text) })
		f.door.File("web.yaml", text+"\n# again\n")
		if !f.hasFailed() {
			t.Fatal("the file repeats the update with the same digest")
		}
		fixed := registry.Move("busybox:2", "fixed")
		f.door.File("web.yaml", text+"\n# fixed\n")
		f.expectDigestInWaves(fixed)
	})
}

func TestAFailedTagInARefusedFileIsLookedUpRarely(t *testing.T) {
	withProtectedTags(t, func(t *testing.T, f *protectedFleet, registry *runtimetest.Tags) {
		f.expectFailure(func() { f.door.File("web.yaml", agenttest.WebUpdating("busybox:2", "1", "")) })
		text, consumer := agenttest.WebUpdating("busybox:2", "1", "note: again"), filesync.NewConsumer(f.door.Loop.FileSync)
		change := manifest.FileChange{Path: "web.yaml", Hash: sha256.Sum256([]byte(text)), File: manifest.File{Objects: f.door.Objects(text)}}
		registry.Asked("busybox:2")
		for range 10 {
			if err := consumer.Apply(t.Context(), change); err == nil || !strings.Contains(err.Error(), "failed on host-03") {
				t.Fatalf("the file gets %v", err)
			}
			f.door.After(30 * time.Second)
		}
		if n := registry.Asked("busybox:2"); n != 1 {
			t.Errorf("the registry was asked %d times", n)
		}
		fixed := registry.Move("busybox:2", "fixed")
		f.Must(consumer.Apply(t.Context(), change))
		f.expectDigestInWaves(fixed)
	})
}
