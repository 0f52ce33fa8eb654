package workload

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime/runtimetest"
)

const (
	onConfig     = `picket.io/restart-on-config: "true"`
	onConfigHeld = onConfig + `, picket.io/waves: "kubernetes.io/hostname=host-02", picket.io/wave-soak: Hold`
)

func shipConfig(value string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: ship}, data: {conf: %q}}\n---\n", value)
}

// webWithConfig mounts the ConfigMap ship, and reads it as a variable.
func webWithConfig(image, annotations string) string {
	return strings.NewReplacer(
		"{name: web, image:", "{name: web, envFrom: [{configMapRef: {name: ship}}], volumeMounts: [{name: c, mountPath: /conf}], image:",
		"hostNetwork: true", "hostNetwork: true\n      volumes: [{name: c, configMap: {name: ship}}]",
	).Replace(agenttest.WebUpdating(image, "1", annotations))
}

// seenConfig returns the image tag, the variable and the mounted file of the host's container, and its ID.
func seenConfig(h *agenttest.Host) (seen, id string) {
	list := h.Running()
	if len(list) != 1 {
		return fmt.Sprint(len(list), " containers"), ""
	}
	c, variable, file := h.Fake.Config(list[0].ID), "", []byte(nil)
	for _, e := range c.Env {
		if value, ok := strings.CutPrefix(e, "conf="); ok {
			variable = value
		}
	}
	for _, m := range c.Mounts {
		if m.Destination == "/conf" {
			file, _ = os.ReadFile(filepath.Join(m.Source, "conf"))
		}
	}
	_, tag, _ := strings.Cut(list[0].ImageRef, ":")
	return fmt.Sprintf("%s/%s/%s", tag, variable, file), list[0].ID
}

// expectConfig lets an update finish, checks what the container sees, and returns its ID.
func expectConfig(h *agenttest.Host, want string) string {
	h.T.Helper()
	h.After(20 * time.Second)
	got, id := seenConfig(h)
	if got != want {
		h.T.Fatalf("the container of %s sees %s, want %s", h.Config.Node.Name, got, want)
	}
	return id
}

func undoWeb(h *agenttest.Host) {
	h.T.Helper()
	history, ds := h.Entries()[agenttest.Web].Revisions, h.DaemonSet("web").DeepCopy()
	template, err := daemonset.Template(history[len(history)-2])
	if err == nil {
		ds.Spec.Template = *template
		_, err = h.Write(cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds, Undo: true})
	}
	if err != nil {
		h.T.Fatal(err)
	}
}

func outdatedConfig(h *agenttest.Host) appsv1.DaemonSetCondition {
	return report.ConditionOf(h.DaemonSet("web"), reasons.ConfigOutdated)
}

// snapshots counts the host's snapshots, and those whose content it has.
func snapshots(h *agenttest.Host) (all, readable int) {
	for _, o := range h.Loop.Store.All() {
		if objects.IsSnapshotKey(o.Key) {
			if all++; !o.Withheld {
				readable++
			}
		}
	}
	return all, readable
}

func TestAConfigMapFollowsTheWaves(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door, canary, plain := f.Hosts[0], f.Hosts[1], f.Hosts[2]
		door.Apply(shipConfig("a") + webWithConfig("busybox:1", onConfigHeld))
		id := expectConfig(plain.Host, "1/a/a")
		door.Apply(shipConfig("b"))
		expectConfig(canary.Host, "1/b/b")
		plain.Fake.Exit(id, 1)
		expectConfig(plain.Host, "1/a/a")
		plain.PowerCut()
		plain.Boot()
		expectConfig(plain.Host, "1/a/a")
		late := f.Add("host-05", false)
		expectConfig(late.Host, "1/a/a")
		if _, err := door.Promote(true); err != nil {
			t.Fatal(err)
		}
		expectConfig(late.Host, "1/b/b")
		undoWeb(door.Host) // the revision has run on all hosts, so it needs no promotion
		expectConfig(late.Host, "1/a/a")
	})
}

func TestUndoRestoresTemplateAndConfigMapTogether(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(shipConfig("a") + webWithConfig("busybox:1", onConfig))
		expectConfig(h, "1/a/a")
		h.Apply(shipConfig("b"))
		h.After(time.Second)
		h.Apply(webWithConfig("busybox:2", onConfig))
		expectConfig(h, "2/b/b")
		if history := h.Entries()[agenttest.Web].Revisions; len(history) != 2 || history[1].Annotations[revisionmeta.AnnotationChanges] != "configmap/ship: conf changed" {
			t.Fatalf("%d revisions, the second with %v", len(history), history[1].Annotations)
		}
		undoWeb(h)
		id := expectConfig(h, "1/a/a")
		h.Apply(strings.Replace(shipConfig("b"), "{name: ship}", "{name: ship, labels: {chart: next}}", 1))
		h.Stop()
		h.Boot()
		if expectConfig(h, "1/a/a") != id || outdatedConfig(h).Reason != "EarlierContents" {
			t.Fatalf("a label or a restart has ended the undo: %+v", outdatedConfig(h))
		}
		h.Apply(shipConfig("a"))
		if expectConfig(h, "1/a/a") != id || outdatedConfig(h).Status == corev1.ConditionTrue {
			t.Fatalf("the ConfigMap has the contents in use: %+v", outdatedConfig(h))
		}
	})
}

func TestAdviceAfterTheRollbackOfAConfigMap(t *testing.T) {
	agenttest.WithJobs(t, 1, 0, func(t *testing.T, f *agenttest.JobFleet) {
		h := f.Hosts[0]
		h.Apply(shipConfig("a") + webWithConfig("busybox:1", onConfig+", "+rollsBack+`, picket.io/progress-deadline: "10"`))
		expectConfig(h.Host, "1/a/a")
		h.Fake.SetFail("start", errors.New("bad configuration"))
		h.Apply(shipConfig("b"))
		f.Within(time.Minute, "the change is rolled back", func() bool { return revisionmeta.HasFailed(h.DaemonSet("web")) })
		h.Fake.SetFail("start", nil)
		expectConfig(h.Host, "1/a/a")
		if r := h.Why().Rollout; !strings.Contains(r.Command, "the corrected ConfigMap") {
			t.Errorf("picket why shows %+v", r)
		}
		h.Apply(shipConfig("c"))
		if expectConfig(h.Host, "1/c/c"); !h.FleetStatus().OK {
			t.Errorf("the advice leaves %v", h.Problems())
		}
	})
}

func TestAbsentConfigMaps(t *testing.T) {
	remove := func(h *agenttest.Host) {
		if err := h.Delete(objects.ResourceConfigMaps, "default", "ship"); err != nil {
			h.T.Fatal(err)
		}
	}
	t.Run("optional", func(t *testing.T) {
		agenttest.WithHost(t, func(_ *testing.T, h *agenttest.Host) {
			h.Apply(strings.ReplaceAll(webWithConfig("busybox:1", onConfig), "{name: ship}", "{name: ship, optional: true}"))
			expectConfig(h, "1//")
			h.Apply(shipConfig("a"))
			expectConfig(h, "1/a/a")
			undoWeb(h)
			expectConfig(h, "1//")
			h.Apply(shipConfig("b"))
			expectConfig(h, "1/b/b")
			remove(h)
			expectConfig(h, "1//")
		})
	})
	t.Run("required", func(t *testing.T) {
		agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
			h.Apply(webWithConfig("busybox:1", onConfigHeld)) // the host is no canary
			expectConfig(h, "0 containers")
			h.Apply(shipConfig("a"))
			id := expectConfig(h, "1/a/a")
			if s := h.DaemonSet("web").Status; s.UpdatedNumberScheduled != 1 {
				t.Errorf("the pod has started with the ConfigMap, but waits for an update: %+v", s)
			}
			remove(h)
			h.Fake.Exit(id, 1)
			if expectConfig(h, "1/a/a"); outdatedConfig(h).Reason != reasons.ConfigMapDeleted {
				t.Errorf("%+v", outdatedConfig(h))
			}
		})
	})
}

func TestTheConfigAnnotationRestartsNothing(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(shipConfig("a") + webWithConfig("busybox:1", ""))
		id := expectConfig(h, "1/a/a")
		if h.Apply(webWithConfig("busybox:1", onConfig)); expectConfig(h, "1/a/a") != id {
			t.Fatal("adding the annotation restarted the pod")
		}
		h.Apply(shipConfig("b"))
		id = expectConfig(h, "1/b/b")
		if h.Apply(webWithConfig("busybox:1", "") + "---\n" + shipConfig("c")); expectConfig(h, "1/b/c") != id {
			t.Fatal("removing the annotation restarted the pod")
		}
		h.Apply(webWithConfig("busybox:1", onConfig))
		expectConfig(h, "1/c/c")
		h.Apply(shipConfig("b")) // a stored revision has the fingerprint of this content
		expectConfig(h, "1/b/b")
	})
}

func TestSnapshotsAreDeletedAndReturn(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door, plain, other := f.Hosts[0], f.Hosts[2], f.Hosts[3]
		text := strings.Replace(webWithConfig("busybox:1", onConfig), "spec:\n", "spec:\n  revisionHistoryLimit: 1\n", 1)
		door.Apply(shipConfig("a") + strings.Replace(text, "hostNetwork: true", "hostNetwork: true\n      nodeName: host-03", 1))
		have := func(n int) func() bool {
			return func() bool {
				return f.Everywhere(func(h *agenttest.FleetHost) bool { all, _ := snapshots(h.Host); return all == n })
			}
		}
		expectConfig(plain.Host, "1/a/a")
		for _, value := range []string{"b", "c", "a", "d"} {
			door.Apply(shipConfig(value))
			expectConfig(plain.Host, "1/"+value+"/"+value)
			f.Within(3*time.Minute, "only the snapshots of two revisions are left", have(2))
		}
		undoWeb(f.Hosts[1].Host)
		expectConfig(plain.Host, "1/a/a")
		if _, readable := snapshots(other.Host); readable > 0 {
			t.Error("a host without the DaemonSet can read a snapshot")
		}
		if err := door.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		f.Within(3*time.Minute, "no snapshot or tombstone of one is left", have(0))
	})
}

func TestConcurrentChangesOfConfigMapAndTemplate(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		one.Apply(shipConfig("a") + webWithConfig("busybox:1", onConfig))
		expectConfig(one.Host, "1/a/a")
		f.Net.Partition([]string{"host-01", "host-03"}, []string{"host-02", "host-04"})
		one.After(20 * time.Second)
		one.Apply(shipConfig("b"))
		two.Apply(webWithConfig("busybox:2", onConfig))
		expectConfig(one.Host, "1/b/b")
		f.Net.Heal()
		f.Within(2*time.Minute, "all hosts have both changes", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { seen, _ := seenConfig(h.Host); return seen == "2/b/b" })
		})
		if lost := slices.Concat(one.EventsOf("Overwritten"), two.EventsOf("Overwritten")); len(lost) > 0 {
			t.Errorf("no change was lost: %q", lost)
		}
	})
}

func TestAConfigMapOfAnOverrideRestartsOnlyItsPods(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door, user := f.Hosts[0], f.Hosts[2]
		const override = `[{nodes: "kubernetes.io/hostname=host-03", spec: {volumes: [{name: c, configMap: {name: own}}]}}]`
		own := func(value string) string { return strings.Replace(shipConfig(value), "ship", "own", 1) }
		door.Apply(shipConfig("a") + own("x") + strings.Replace(webWithConfig("busybox:1", onConfig), "metadata: {labels: {app: web}}",
			"metadata: {labels: {app: web}, annotations: {picket.io/overrides: '"+override+"'}}", 1))
		id := expectConfig(door.Host, "1/a/a")
		door.Apply(own("y"))
		expectConfig(user.Host, "1/a/y")
		undoWeb(door.Host)
		if expectConfig(user.Host, "1/a/x"); expectConfig(door.Host, "1/a/a") != id {
			t.Error("a pod without the ConfigMap was restarted")
		}
		door.Apply(shipConfig("b"))
		expectConfig(door.Host, "1/b/b")
	})
}

func TestABackupHasTheSnapshots(t *testing.T) {
	var file backup.File
	agenttest.WithHost(t, func(_ *testing.T, h *agenttest.Host) {
		h.Apply(shipConfig("a") + webWithConfig("busybox:1", onConfig))
		expectConfig(h, "1/a/a")
		h.Apply(shipConfig("b"))
		expectConfig(h, "1/b/b")
		undoWeb(h)
		file = h.Backup()
	})
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		for _, want := range []backup.Outcome{backup.Restored, backup.Unchanged} {
			if outcomes, refused := h.Restore(file.Objects, backup.Options{}); outcomes[want] != 2 || len(outcomes) != 1 {
				t.Fatal(outcomes, refused)
			}
			h.After(3 * time.Minute)
			expectConfig(h, "1/a/a")
		}
	})
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) { // a ConfigMap that is missing was not deleted
		h.Restore(slices.DeleteFunc(slices.Clone(file.Objects), func(o backup.Object) bool { return o.Key == "ConfigMap/default/ship" }), backup.Options{})
		if expectConfig(h, "1/a/a"); outdatedConfig(h).Reason != "EarlierContents" {
			t.Errorf("%+v", outdatedConfig(h))
		}
	})
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) { // a snapshot that is missing is not replaced by the live content
		h.Restore(slices.DeleteFunc(slices.Clone(file.Objects), func(o backup.Object) bool { return objects.IsSnapshotKey(o.Key) }), backup.Options{})
		if expectConfig(h, "0 containers"); !strings.Contains(fmt.Sprint(h.EventsOf("FailedMount")), "picket rollout restart") {
			t.Errorf("%q", h.EventsOf("FailedMount"))
		}
	})
	agenttest.WithHost(t, func(_ *testing.T, h *agenttest.Host) { // the manifest files were faster
		h.Apply(shipConfig("b") + webWithConfig("busybox:1", onConfig))
		expectConfig(h, "1/b/b")
		h.Restore(file.Objects, backup.Options{Replace: true})
		expectConfig(h, "1/a/a")
	})
}

func TestAFullQuotaAllowsAnUndo(t *testing.T) {
	longtest.SkipUnlessSoak(t)
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(shipConfig("a") + webWithConfig("busybox:1", onConfig))
		expectConfig(h, "1/a/a")
		h.Apply(shipConfig("b"))
		expectConfig(h, "1/b/b")
		const size = 1_000_000
		h.StoreUnlimited(66, func(name string) manifest.Object { return agenttest.ConfigMapOfSize(name, size) })
		write := func(c *corev1.ConfigMap) error {
			_, exists := h.Loop.Cache.Get(objects.ResourceConfigMaps, "default", c.Name)
			_, err := h.Write(cache.Write{Resource: objects.ResourceConfigMaps, Namespace: "default", Name: c.Name, Object: c, Create: !exists})
			return err
		}
		if err := write(agenttest.ConfigMapOfSize("ship", size)); err == nil || !strings.Contains(err.Error(), "revisionHistoryLimit of the DaemonSets that use it") {
			t.Fatalf("the ConfigMap fits, but its snapshot does not: %v", err)
		}
		h.StoreUnlimited(1, func(string) manifest.Object { return agenttest.ConfigMapOfSize("old-66", size) })
		for filled, step := 0, 1<<17; step > 0; step /= 2 {
			if write(agenttest.ConfigMapOfSize("rest", filled+step)) == nil {
				filled += step
			}
		}
		undoWeb(h)
		expectConfig(h, "1/a/a")
	})
}

func TestAChangedConfigMapKeepsTheImage(t *testing.T) {
	agenttest.WithTags(t, 1, func(t *testing.T, f *agenttest.Fleet, tags *runtimetest.Tags) {
		h := f.Hosts[0]
		imageWith := func(value string) string {
			tags.Move("busybox:latest", value)
			h.Apply(shipConfig(value) + webWithConfig("busybox:latest", onConfig))
			h.After(time.Minute)
			if seen, _ := seenConfig(h.Host); !strings.HasSuffix(seen, "/"+value+"/"+value) {
				t.Fatalf("the container sees %s", seen)
			}
			return h.OnlyPod().Status.ContainerStatuses[0].ImageID
		}
		if before, after := imageWith("a"), imageWith("b"); before == "" || before != after {
			t.Errorf("the image %s became %s", before, after)
		}
	})
}

// After an undo, the revision needs no waves, but its next Secret does.
func TestASecretFollowsTheWavesAfterAnUndo(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door, canary := f.Hosts[0], f.Hosts[1]
		text := strings.Replace(webWithConfig("busybox:1", onConfigHeld), "envFrom: [", "envFrom: [{secretRef: {name: login}}, ", 1)
		door.Apply(agenttest.LoginOf + "\n---\n" + shipConfig("a") + text)
		id := expectConfig(door.Host, "1/a/a")
		door.Apply(shipConfig("b"))
		expectConfig(canary.Host, "1/b/b")
		undoWeb(door.Host)
		before := expectConfig(canary.Host, "1/a/a")
		door.Apply(strings.Replace(agenttest.LoginOf, agenttest.LoginValue, "next", 1))
		if expectConfig(canary.Host, "1/a/a") == before || expectConfig(door.Host, "1/a/a") != id {
			t.Error("the Secret has not restarted exactly the canary")
		}
		door.Apply(shipConfig("c"))
		expectConfig(canary.Host, "1/c/c")
		if _, err := door.Promote(true); err != nil {
			t.Fatal(err)
		}
		expectConfig(door.Host, "1/c/c")
		door.Apply(strings.Replace(agenttest.LoginOf, agenttest.LoginValue, "untried", 1) + "\n---\n" + shipConfig("a"))
		expectConfig(canary.Host, "1/a/a")
		expectConfig(door.Host, "1/c/c")
	})
}

func TestAnotherConfigMapDoesNotRepeatAnUndoneChange(t *testing.T) {
	agenttest.WithHost(t, func(_ *testing.T, h *agenttest.Host) {
		other := func(value string) string { return strings.Replace(shipConfig(value), "ship", "other", 1) }
		h.Apply(shipConfig("a") + other("x") + strings.Replace(webWithConfig("busybox:1", onConfig), "configMap: {name: ship}", "configMap: {name: other}", 1))
		expectConfig(h, "1/a/x")
		h.Apply(shipConfig("b"))
		expectConfig(h, "1/b/x")
		undoWeb(h)
		h.Apply(other("y"))
		expectConfig(h, "1/a/y")
	})
}

func TestAnUndoOfAConfigMapSurvivesAMerge(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithPlainHosts(t, func(_ *testing.T, f *agenttest.Fleet) {
		loser, winner := f.Hosts[0], f.Hosts[1]
		loser.Apply(shipConfig("a") + webWithConfig("busybox:1", onConfig))
		expectConfig(loser.Host, "1/a/a")
		f.Net.Partition([]string{"host-01", "host-03"}, []string{"host-02", "host-04"})
		loser.After(20 * time.Second)
		for _, value := range []string{"b", "c"} {
			loser.Apply(shipConfig(value))
			expectConfig(loser.Host, "1/"+value+"/"+value)
		}
		undoWeb(loser.Host)
		for i := range 6 {
			winner.Apply(webWithConfig("busybox:1", fmt.Sprintf("%s, note: n%d", onConfig, i)))
		}
		expectConfig(loser.Host, "1/b/b")
		f.Net.Heal()
		loser.After(time.Minute)
		for _, h := range f.Hosts {
			expectConfig(h.Host, "1/b/b")
		}
	})
}

// A plain host may still have the record of a snapshot, without its data, when a door has deleted the snapshot and writes it again.
func TestASnapshotThatIsWrittenAgainHasAHigherVersion(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		generationOfSnapshot := func() uint64 {
			for _, o := range h.Loop.Store.All() {
				if objects.IsSnapshotKey(o.Key) {
					return o.Version.Generation
				}
			}
			return 0
		}
		h.Apply(shipConfig("a") + webWithConfig("busybox:1", onConfig))
		first := generationOfSnapshot()

		h.DeleteWeb()
		h.After(5 * time.Minute)
		if generationOfSnapshot() != 0 {
			t.Fatal("the snapshot was not deleted")
		}

		h.Apply(webWithConfig("busybox:1", onConfig))
		if second := generationOfSnapshot(); second <= first {
			t.Errorf("the generations are %d and %d", first, second)
		}
	})
}
