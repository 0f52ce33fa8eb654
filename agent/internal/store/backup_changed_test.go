package store

import (
	"bytes"
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest/backup"
)

// replaceIn returns the objects with the first occurrence of a text replaced in the compact body of one of them.
func replaceIn(t *testing.T, list []backup.Object, key, old, replacement string) []backup.Object {
	t.Helper()
	list = slices.Clone(list)
	i := slices.IndexFunc(list, func(o backup.Object) bool { return o.Key == key })
	var body bytes.Buffer
	if i < 0 || json.Compact(&body, list[i].Body) != nil || !strings.Contains(body.String(), old) {
		t.Fatalf("%s does not contain %s", key, old)
	}
	list[i].Body = []byte(strings.Replace(body.String(), old, replacement, 1))
	return list
}

// The hashes in a backup of a release without checksums reveal changes.
func TestRestoreRefusesChangesInAStoredBackup(t *testing.T) {
	text, err := os.ReadFile("testdata/backup-1.json")
	if err != nil {
		t.Fatal(err)
	}
	file, err := backup.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		for _, tt := range []struct{ key, old, replacement, want string }{
			{"ConfigMap/default/settings", `"a":"b"`, `"a":"c"`, "does not match its hash"},
			{"ConfigMap/default/settings", `"data"`, `"dbta"`, "does not match its hash"},
			{"ConfigMap/default/disk-report", `"30"`, `"31"`, "does not match its hash"},
			{"ConfigMap/default/disk-report", `\"30\"`, `\"31\"`, "last applied manifest"},
			{"Node//host-03", `true`, `false`, "does not match its hash"},
			{"DaemonSet/default/hello", `"memory":"32Mi"`, `"memory":"33Mi"`, "does not match any of its revisions"},
			{"DaemonSet/default/hello", `"$patch":"replace"`, `"$patch":"replace","a":1`, "its revision 1"},
			{"DaemonSet/default/hello", `"revisionHistoryLimit":10`, `"revisionHistoryLimit":11`, "spec.revisionHistoryLimit"},
		} {
			outcomes, told := h.Restore(replaceIn(t, file.Objects, tt.key, tt.old, tt.replacement), backup.Options{DryRun: true})
			if outcomes[backup.Refused] != 1 || outcomes[backup.Restored] != len(file.Objects)-1 || !strings.Contains(told, tt.want) {
				t.Errorf("%s with %s: %v: %s", tt.key, tt.replacement, outcomes, told)
			}
		}
	})
}

// Hashes that are keyed, or depend on earlier versions, raise no false alarm in another fleet. Changes are still refused.
func TestRestoreOfHashesThatCannotBeRecomputed(t *testing.T) {
	var file backup.File
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		for _, image := range []string{"busybox:1", "busybox:2", "busybox:1"} {
			h.File("web.yaml", agenttest.WebOf(image, ""))
		}
		for _, seconds := range []int32{1, 2, 1} {
			h.After(time.Minute)
			h.Edit(func(ds *appsv1.DaemonSet) { ds.Spec.MinReadySeconds = seconds })
		}
		h.File("a.yaml", `{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {kept: "1", edited: "1", removed: "1"}}`)
		h.File("b.yaml", `{apiVersion: v1, kind: Secret, metadata: {name: b}, stringData: {key: one}}`)
		before, _ := h.Loop.Cache.Get(objects.ResourceConfigMaps, "default", "a")
		edited := before.DeepCopyObject().(*corev1.ConfigMap)
		edited.Data = map[string]string{"kept": "1", "edited": "2"}
		api.Manage(before, edited, "kubectl-edit")
		if _, err := h.Write(cache.Write{Resource: objects.ResourceConfigMaps, Namespace: "default", Name: "a", Object: edited}); err != nil {
			t.Fatal(err)
		}
		file = h.Backup()
	})
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		for _, o := range file.Objects {
			if bytes.Equal(o.Hash, o.Content) {
				t.Errorf("%s has the hash of its content", o.Key)
			}
		}
		changed := replaceIn(t, replaceIn(t, file.Objects, "ConfigMap/default/a", `"kept":"1"`, `"kept":"9"`), "Secret/default/b", "b25l", "dHdv")
		if outcomes, told := h.Restore(changed, backup.Options{DryRun: true}); outcomes[backup.Refused] != 2 || !strings.Contains(told, "data.kept") || !strings.Contains(told, "data.key") {
			t.Errorf("%v: %s", outcomes, told)
		}
		if outcomes, told := h.Restore(file.Objects, backup.Options{}); outcomes[backup.Restored] != 3 {
			t.Errorf("%v: %s", outcomes, told)
		}
	})
}

// A change that the user accepts becomes a new version, and the DaemonSet keeps its history.
func TestRestoreOfAnAcceptedChange(t *testing.T) {
	var file backup.File
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		file = h.Backup()
	})
	if err := file.AddChecksums(nil); err != nil {
		t.Fatal(err)
	}
	file.Objects = replaceIn(t, file.Objects, "DaemonSet/default/web", `"image":"busybox:1"`, `"image":"busybox:2"`)
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		if outcomes, told := h.Restore(file.Objects, backup.Options{}); outcomes[backup.Refused] != 1 || !strings.Contains(told, "checksum") {
			t.Errorf("%v: %s", outcomes, told)
		}
		accepted, refused := file.Verify(nil, true, true)
		if outcomes, told := h.Restore(accepted, backup.Options{}); outcomes[backup.Restored] != 1 || len(refused) > 0 {
			t.Fatalf("%v: %s %v", outcomes, told, refused)
		}
		h.After(time.Minute)
		if image, revisions := h.OnlyPod().Spec.Containers[0].Image, core.ListCached[cache.Object](h.Loop.Env, objects.ResourceRevisions); image != "busybox:2" || len(revisions) != 2 {
			t.Errorf("%s runs, and there are %d revisions", image, len(revisions))
		}
		if now := h.Backup().Objects[0]; now.Verify() != nil || now.Generation != 2 || bytes.Equal(now.Hash, file.Objects[0].Hash) {
			t.Errorf("generation %d, hash %x: %v", now.Generation, now.Hash, now.Verify())
		}
	})
}
