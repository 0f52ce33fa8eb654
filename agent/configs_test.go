package agent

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

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/backup"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/advice/report"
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
	).Replace(webUpdating(image, "1", annotations))
}

// seenConfig returns the image tag, the variable and the mounted file of the host's container, and its ID.
func (h *testHost) seenConfig() (seen, id string) {
	list := h.running()
	if len(list) != 1 {
		return fmt.Sprint(len(list), " containers"), ""
	}
	c, variable, file := h.fake.Config(list[0].ID), "", []byte(nil)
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
func (h *testHost) expectConfig(want string) string {
	h.t.Helper()
	h.after(20 * time.Second)
	got, id := h.seenConfig()
	if got != want {
		h.t.Fatalf("the container of %s sees %s, want %s", h.cfg.Node.Name, got, want)
	}
	return id
}

func (h *testHost) undoWeb() {
	h.t.Helper()
	history, ds := h.entries()[web].Revisions, h.daemonSet("web").DeepCopy()
	template, err := daemonset.Template(history[len(history)-2])
	if err == nil {
		ds.Spec.Template = *template
		_, err = h.write(api.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds, Undo: true})
	}
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *testHost) outdatedConfig() appsv1.DaemonSetCondition {
	return report.ConditionOf(h.daemonSet("web"), revisionmeta.ConditionOutdated)
}

// snapshots counts the host's snapshots, and those whose content it has.
func (h *testHost) snapshots() (all, readable int) {
	for _, o := range h.loop.Store.All() {
		if objects.IsSnapshotKey(o.Key) {
			if all++; !o.Withheld {
				readable++
			}
		}
	}
	return all, readable
}

func withUpgradedHost(t *testing.T, f func(t *testing.T, h *testHost)) {
	withHost(t, func(t *testing.T, h *testHost) {
		if err := h.do(func() error { return h.loop.levels.UpgradeFormatLevel(fleetlevel.Known, "tester") }); err != nil {
			t.Fatal(err)
		}
		f(t, h)
	})
}

func TestAConfigMapFollowsTheWaves(t *testing.T) {
	longtest.SkipIfShort(t)
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		door, canary, plain := f.hosts[0], f.hosts[1], f.hosts[2]
		door.apply(shipConfig("a") + webWithConfig("busybox:1", onConfigHeld))
		id := plain.expectConfig("1/a/a")
		door.apply(shipConfig("b"))
		canary.expectConfig("1/b/b")
		plain.fake.Exit(id, 1)
		plain.expectConfig("1/a/a")
		plain.powerCut()
		plain.boot()
		plain.expectConfig("1/a/a")
		late := f.add("host-05", false)
		late.expectConfig("1/a/a")
		if _, err := door.promote(true); err != nil {
			t.Fatal(err)
		}
		late.expectConfig("1/b/b")
		door.undoWeb() // the revision has run on all hosts, so it needs no promotion
		late.expectConfig("1/a/a")
	})
}

func TestUndoRestoresTemplateAndConfigMapTogether(t *testing.T) {
	withUpgradedHost(t, func(t *testing.T, h *testHost) {
		h.apply(shipConfig("a") + webWithConfig("busybox:1", onConfig))
		h.expectConfig("1/a/a")
		h.apply(shipConfig("b"))
		h.after(time.Second)
		h.apply(webWithConfig("busybox:2", onConfig))
		h.expectConfig("2/b/b")
		if history := h.entries()[web].Revisions; len(history) != 2 || history[1].Annotations[revisionmeta.AnnotationChanges] != "configmap/ship: conf changed" {
			t.Fatalf("%d revisions, the second with %v", len(history), history[1].Annotations)
		}
		h.undoWeb()
		id := h.expectConfig("1/a/a")
		h.apply(strings.Replace(shipConfig("b"), "{name: ship}", "{name: ship, labels: {chart: next}}", 1))
		h.stop()
		h.boot()
		if h.expectConfig("1/a/a") != id || h.outdatedConfig().Reason != "EarlierContents" {
			t.Fatalf("a label or a restart has ended the undo: %+v", h.outdatedConfig())
		}
		h.apply(shipConfig("a"))
		if h.expectConfig("1/a/a") != id || h.outdatedConfig().Status == corev1.ConditionTrue {
			t.Fatalf("the ConfigMap has the contents in use: %+v", h.outdatedConfig())
		}
	})
}

func TestAdviceAfterTheRollbackOfAConfigMap(t *testing.T) {
	withJobs(t, 1, 0, func(t *testing.T, f *jobFleet) {
		h := f.hosts[0]
		h.apply(shipConfig("a") + webWithConfig("busybox:1", onConfig+", "+rollsBack+`, picket.io/progress-deadline: "10"`))
		h.expectConfig("1/a/a")
		h.fake.SetFail("start", errors.New("bad configuration"))
		h.apply(shipConfig("b"))
		f.within(time.Minute, "the change is rolled back", func() bool { return revisionmeta.HasFailed(h.daemonSet("web")) })
		h.fake.SetFail("start", nil)
		h.expectConfig("1/a/a")
		if r := h.why().Rollout; !strings.Contains(r.Command, "the corrected ConfigMap") {
			t.Errorf("picket why shows %+v", r)
		}
		h.apply(shipConfig("c"))
		if h.expectConfig("1/c/c"); !h.fleetStatus().OK {
			t.Errorf("the advice leaves %v", h.problems())
		}
	})
}

func TestAbsentConfigMaps(t *testing.T) {
	remove := func(h *testHost) {
		if err := h.delete(objects.ResourceConfigMaps, "default", "ship"); err != nil {
			h.t.Fatal(err)
		}
	}
	t.Run("optional", func(t *testing.T) {
		withUpgradedHost(t, func(_ *testing.T, h *testHost) {
			h.apply(strings.ReplaceAll(webWithConfig("busybox:1", onConfig), "{name: ship}", "{name: ship, optional: true}"))
			h.expectConfig("1//")
			h.apply(shipConfig("a"))
			h.expectConfig("1/a/a")
			h.undoWeb()
			h.expectConfig("1//")
			h.apply(shipConfig("b"))
			h.expectConfig("1/b/b")
			remove(h)
			h.expectConfig("1//")
		})
	})
	t.Run("required", func(t *testing.T) {
		withUpgradedHost(t, func(t *testing.T, h *testHost) {
			h.apply(webWithConfig("busybox:1", onConfigHeld)) // the host is no canary
			h.expectConfig("0 containers")
			h.apply(shipConfig("a"))
			id := h.expectConfig("1/a/a")
			if s := h.daemonSet("web").Status; s.UpdatedNumberScheduled != 1 {
				t.Errorf("the pod has started with the ConfigMap, but waits for an update: %+v", s)
			}
			remove(h)
			h.fake.Exit(id, 1)
			if h.expectConfig("1/a/a"); h.outdatedConfig().Reason != reasons.ConfigMapDeleted {
				t.Errorf("%+v", h.outdatedConfig())
			}
		})
	})
}

func TestTheConfigAnnotationRestartsNothing(t *testing.T) {
	withUpgradedHost(t, func(t *testing.T, h *testHost) {
		h.apply(shipConfig("a") + webWithConfig("busybox:1", ""))
		id := h.expectConfig("1/a/a")
		if h.apply(webWithConfig("busybox:1", onConfig)); h.expectConfig("1/a/a") != id {
			t.Fatal("adding the annotation restarted the pod")
		}
		h.apply(shipConfig("b"))
		id = h.expectConfig("1/b/b")
		if h.apply(webWithConfig("busybox:1", "") + "---\n" + shipConfig("c")); h.expectConfig("1/b/c") != id {
			t.Fatal("removing the annotation restarted the pod")
		}
		h.apply(webWithConfig("busybox:1", onConfig))
		h.expectConfig("1/c/c")
		h.apply(shipConfig("b")) // a stored revision has the fingerprint of this content
		h.expectConfig("1/b/b")
	})
}

func TestSnapshotsAreDeletedAndReturn(t *testing.T) {
	longtest.SkipIfShort(t)
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		door, plain, other := f.hosts[0], f.hosts[2], f.hosts[3]
		text := strings.Replace(webWithConfig("busybox:1", onConfig), "spec:\n", "spec:\n  revisionHistoryLimit: 1\n", 1)
		door.apply(shipConfig("a") + strings.Replace(text, "hostNetwork: true", "hostNetwork: true\n      nodeName: host-03", 1))
		have := func(n int) func() bool {
			return func() bool { return f.everywhere(func(h *fleetHost) bool { all, _ := h.snapshots(); return all == n }) }
		}
		plain.expectConfig("1/a/a")
		for _, value := range []string{"b", "c", "a", "d"} {
			door.apply(shipConfig(value))
			plain.expectConfig("1/" + value + "/" + value)
			f.within(3*time.Minute, "only the snapshots of two revisions are left", have(2))
		}
		f.hosts[1].undoWeb()
		plain.expectConfig("1/a/a")
		if _, readable := other.snapshots(); readable > 0 {
			t.Error("a host without the DaemonSet can read a snapshot")
		}
		if err := door.delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		f.within(3*time.Minute, "no snapshot or tombstone of one is left", have(0))
	})
}

func TestConcurrentChangesOfConfigMapAndTemplate(t *testing.T) {
	longtest.SkipIfShort(t)
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		one, two := f.hosts[0], f.hosts[1]
		one.apply(shipConfig("a") + webWithConfig("busybox:1", onConfig))
		one.expectConfig("1/a/a")
		f.net.Partition([]string{"host-01", "host-03"}, []string{"host-02", "host-04"})
		one.after(20 * time.Second)
		one.apply(shipConfig("b"))
		two.apply(webWithConfig("busybox:2", onConfig))
		one.expectConfig("1/b/b")
		f.net.Heal()
		f.within(2*time.Minute, "all hosts have both changes", func() bool {
			return f.everywhere(func(h *fleetHost) bool { seen, _ := h.seenConfig(); return seen == "2/b/b" })
		})
		if lost := slices.Concat(one.eventsOf("Overwritten"), two.eventsOf("Overwritten")); len(lost) > 0 {
			t.Errorf("no change was lost: %q", lost)
		}
	})
}

func TestAConfigMapOfAnOverrideRestartsOnlyItsPods(t *testing.T) {
	longtest.SkipIfShort(t)
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		door, user := f.hosts[0], f.hosts[2]
		const override = `[{nodes: "kubernetes.io/hostname=host-03", spec: {volumes: [{name: c, configMap: {name: own}}]}}]`
		own := func(value string) string { return strings.Replace(shipConfig(value), "ship", "own", 1) }
		door.apply(shipConfig("a") + own("x") + strings.Replace(webWithConfig("busybox:1", onConfig), "metadata: {labels: {app: web}}",
			"metadata: {labels: {app: web}, annotations: {picket.io/overrides: '"+override+"'}}", 1))
		id := door.expectConfig("1/a/a")
		door.apply(own("y"))
		user.expectConfig("1/a/y")
		door.undoWeb()
		if user.expectConfig("1/a/x"); door.expectConfig("1/a/a") != id {
			t.Error("a pod without the ConfigMap was restarted")
		}
		door.apply(shipConfig("b"))
		door.expectConfig("1/b/b")
	})
}

func TestABackupHasTheSnapshots(t *testing.T) {
	var file backup.File
	withUpgradedHost(t, func(_ *testing.T, h *testHost) {
		h.apply(shipConfig("a") + webWithConfig("busybox:1", onConfig))
		h.expectConfig("1/a/a")
		h.apply(shipConfig("b"))
		h.expectConfig("1/b/b")
		h.undoWeb()
		file = h.backup()
	})
	withUpgradedHost(t, func(t *testing.T, h *testHost) {
		for _, want := range []backup.Outcome{backup.Restored, backup.Unchanged} {
			if outcomes, refused := h.restore(file.Objects, backup.Options{}); outcomes[want] != 2 || len(outcomes) != 1 {
				t.Fatal(outcomes, refused)
			}
			h.after(3 * time.Minute)
			h.expectConfig("1/a/a")
		}
	})
	withUpgradedHost(t, func(t *testing.T, h *testHost) { // a ConfigMap that is missing was not deleted
		h.restore(slices.DeleteFunc(slices.Clone(file.Objects), func(o backup.Object) bool { return o.Key == "ConfigMap/default/ship" }), backup.Options{})
		if h.expectConfig("1/a/a"); h.outdatedConfig().Reason != "EarlierContents" {
			t.Errorf("%+v", h.outdatedConfig())
		}
	})
	withUpgradedHost(t, func(t *testing.T, h *testHost) { // a snapshot that is missing is not replaced by the live content
		h.restore(slices.DeleteFunc(slices.Clone(file.Objects), func(o backup.Object) bool { return objects.IsSnapshotKey(o.Key) }), backup.Options{})
		if h.expectConfig("0 containers"); !strings.Contains(fmt.Sprint(h.eventsOf("FailedMount")), "picket rollout restart") {
			t.Errorf("%q", h.eventsOf("FailedMount"))
		}
	})
	withUpgradedHost(t, func(_ *testing.T, h *testHost) { // the manifest files were faster
		h.apply(shipConfig("b") + webWithConfig("busybox:1", onConfig))
		h.expectConfig("1/b/b")
		h.restore(file.Objects, backup.Options{Replace: true})
		h.expectConfig("1/a/a")
	})
	withHost(t, func(t *testing.T, h *testHost) {
		if _, refused := h.restore(file.Objects, backup.Options{}); !strings.Contains(refused, "daemonset/default/web refused snapshots") {
			t.Errorf("a fleet whose upgrade is not finished: %s", refused)
		}
	})
}

func TestAFullQuotaAllowsAnUndo(t *testing.T) {
	longtest.SkipUnlessSoak(t)
	withUpgradedHost(t, func(t *testing.T, h *testHost) {
		h.apply(shipConfig("a") + webWithConfig("busybox:1", onConfig))
		h.expectConfig("1/a/a")
		h.apply(shipConfig("b"))
		h.expectConfig("1/b/b")
		const size = 1_000_000
		h.storeUnlimited(66, func(name string) manifest.Object { return configMapOfSize(name, size) })
		write := func(c *corev1.ConfigMap) error {
			_, exists := h.loop.Cache.Get(objects.ResourceConfigMaps, "default", c.Name)
			_, err := h.write(api.Write{Resource: objects.ResourceConfigMaps, Namespace: "default", Name: c.Name, Object: c, Create: !exists})
			return err
		}
		if err := write(configMapOfSize("ship", size)); err == nil || !strings.Contains(err.Error(), "revisionHistoryLimit of the DaemonSets that use it") {
			t.Fatalf("the ConfigMap fits, but its snapshot does not: %v", err)
		}
		h.storeUnlimited(1, func(string) manifest.Object { return configMapOfSize("old-66", size) })
		for filled, step := 0, 1<<17; step > 0; step /= 2 {
			if write(configMapOfSize("rest", filled+step)) == nil {
				filled += step
			}
		}
		h.undoWeb()
		h.expectConfig("1/a/a")
	})
}

func TestAChangedConfigMapKeepsTheImage(t *testing.T) {
	withTags(t, 1, func(t *testing.T, f *testFleet, tags *runtimetest.Tags) {
		f.raise()
		h := f.hosts[0]
		imageWith := func(value string) string {
			tags.Move("busybox:latest", value)
			h.apply(shipConfig(value) + webWithConfig("busybox:latest", onConfig))
			h.after(time.Minute)
			if seen, _ := h.seenConfig(); !strings.HasSuffix(seen, "/"+value+"/"+value) {
				t.Fatalf("the container sees %s", seen)
			}
			return h.onlyPod().Status.ContainerStatuses[0].ImageID
		}
		if before, after := imageWith("a"), imageWith("b"); before == "" || before != after {
			t.Errorf("the image %s became %s", before, after)
		}
	})
}

// After an undo, the revision needs no waves, but its next Secret does.
func TestASecretFollowsTheWavesAfterAnUndo(t *testing.T) {
	longtest.SkipIfShort(t)
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		door, canary := f.hosts[0], f.hosts[1]
		text := strings.Replace(webWithConfig("busybox:1", onConfigHeld), "envFrom: [", "envFrom: [{secretRef: {name: login}}, ", 1)
		door.apply(loginOf + "\n---\n" + shipConfig("a") + text)
		id := door.expectConfig("1/a/a")
		door.apply(shipConfig("b"))
		canary.expectConfig("1/b/b")
		door.undoWeb()
		before := canary.expectConfig("1/a/a")
		door.apply(strings.Replace(loginOf, loginValue, "next", 1))
		if canary.expectConfig("1/a/a") == before || door.expectConfig("1/a/a") != id {
			t.Error("the Secret has not restarted exactly the canary")
		}
		door.apply(shipConfig("c"))
		canary.expectConfig("1/c/c")
		if _, err := door.promote(true); err != nil {
			t.Fatal(err)
		}
		door.expectConfig("1/c/c")
		door.apply(strings.Replace(loginOf, loginValue, "untried", 1) + "\n---\n" + shipConfig("a"))
		canary.expectConfig("1/a/a")
		door.expectConfig("1/c/c")
	})
}

func TestAnotherConfigMapDoesNotRepeatAnUndoneChange(t *testing.T) {
	withUpgradedHost(t, func(_ *testing.T, h *testHost) {
		other := func(value string) string { return strings.Replace(shipConfig(value), "ship", "other", 1) }
		h.apply(shipConfig("a") + other("x") + strings.Replace(webWithConfig("busybox:1", onConfig), "configMap: {name: ship}", "configMap: {name: other}", 1))
		h.expectConfig("1/a/x")
		h.apply(shipConfig("b"))
		h.expectConfig("1/b/x")
		h.undoWeb()
		h.apply(other("y"))
		h.expectConfig("1/a/y")
	})
}

func TestAnUndoOfAConfigMapSurvivesAMerge(t *testing.T) {
	longtest.SkipIfShort(t)
	withPlainHosts(t, true, func(_ *testing.T, f *testFleet) {
		loser, winner := f.hosts[0], f.hosts[1]
		loser.apply(shipConfig("a") + webWithConfig("busybox:1", onConfig))
		loser.expectConfig("1/a/a")
		f.net.Partition([]string{"host-01", "host-03"}, []string{"host-02", "host-04"})
		loser.after(20 * time.Second)
		for _, value := range []string{"b", "c"} {
			loser.apply(shipConfig(value))
			loser.expectConfig("1/" + value + "/" + value)
		}
		loser.undoWeb()
		for i := range 6 {
			winner.apply(webWithConfig("busybox:1", fmt.Sprintf("%s, note: n%d", onConfig, i)))
		}
		loser.expectConfig("1/b/b")
		f.net.Heal()
		loser.after(time.Minute)
		for _, h := range f.hosts {
			h.expectConfig("1/b/b")
		}
	})
}
