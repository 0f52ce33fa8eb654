package agenttest

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

func (h *Host) Backend() *agent.Backend { return &agent.Backend{Loop: h.Loop} }

func (h *Host) Backup() backup.File {
	h.T.Helper()
	file, err := h.Backend().Backup(context.Background())
	if err != nil {
		h.T.Fatal(err)
	}
	b, err := json.MarshalIndent(file, "", "  ") // as picket backup writes it
	if err == nil {
		file = backup.File{}
		err = json.Unmarshal(b, &file)
	}
	if err != nil {
		h.T.Fatal(err)
	}
	return file
}

// Restore returns how often there was each outcome, and what was refused or kept.
func (h *Host) Restore(list []backup.Object, o backup.Options) (outcomes map[backup.Outcome]int, told string) {
	h.T.Helper()
	o.Author = "restorer"
	results, err := h.Backend().Restore(context.Background(), list, o)
	if err != nil {
		h.T.Fatal(err)
	}
	h.Quiet()
	outcomes = map[backup.Outcome]int{}
	for _, r := range results {
		outcomes[r.Outcome]++
		if r.Outcome == backup.Refused || r.Outcome == backup.Kept {
			told += fmt.Sprintln(r.Object, r.Outcome, r.Message)
		}
	}
	return outcomes, told
}

// Wipe removes all that a host has stored but for its certificates.
func (h *FleetHost) Wipe() {
	h.T.Helper()
	entries, err := os.ReadDir(h.Dir)
	if err != nil {
		h.T.Fatal(err)
	}
	for _, e := range entries {
		if path := filepath.Join(h.Dir, e.Name()); path != h.Config.API.PKI {
			if err := os.RemoveAll(path); err != nil {
				h.T.Fatal(err)
			}
		}
	}
}

func (h *Host) LimitDeleted(tombstones int) {
	_ = h.Do(func() error {
		h.Loop.Compactor.Limits.Tombstones = tombstones
		return nil
	})
}

func (h *Host) IsStored(key string) bool {
	return slices.ContainsFunc(h.Loop.Store.All(), func(o cluster.Object) bool { return o.Key == key })
}

func (h *Host) HasConfigMap(name string) bool {
	_, ok := h.Loop.Cache.Get(objects.ResourceConfigMaps, "default", name)
	return ok
}

// NamedConfigMap is Settings with another name.
func NamedConfigMap(name, value string) string {
	return strings.Replace(Settings(value), "settings", name, 1)
}

// SameStores reports whether all running hosts have the same versions, and no lost write is pending.
func (f *Fleet) SameStores() bool {
	return f.Everywhere(func(h *FleetHost) bool {
		return len(h.Loop.Store.Lost()) == 0 && slices.EqualFunc(h.Loop.Store.All(), f.Hosts[0].Loop.Store.All(), func(a, b cluster.Object) bool {
			return a.Key == b.Key && a.Version == b.Version
		})
	})
}

// LossOf returns the host's report of a lost write of a ConfigMap.
func (h *Host) LossOf(name string) string {
	for line := range strings.Lines(InLoop(h, func() string { return h.Loop.Conflicts.Overwrites.Message() })) {
		if strings.Contains(line, "/"+name+" ") {
			return line
		}
	}
	return ""
}

const WebKey = "DaemonSet/default/web"

func (h *Host) DeleteWeb() {
	h.T.Helper()
	if err := h.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
		h.T.Fatal(err)
	}
	h.After(RunsFor)
}

// RunsFor is long enough for a deleted pod to end.
const RunsFor = time.Minute

// Becomes starts a host's agent anew as one of a release that knows formats up to a level.
func (h *FleetHost) Becomes(level uint) {
	h.T.Helper()
	h.Kill()
	h.Config.ActAsRelease(&level)
	h.Boot()
}

func (h *FleetHost) Levels() fleetlevel.Status {
	h.T.Helper()
	s, err := (&agent.Backend{Loop: h.Loop}).FleetLevel(context.Background())
	if err != nil {
		h.T.Fatal(err)
	}
	return s
}

func (h *FleetHost) RaiseLevel() (string, error) {
	done, err := (&agent.Backend{Loop: h.Loop}).RaiseFleetLevel(context.Background(), "ana")
	h.Quiet()
	return done, err
}

// ComplaintOf is the message of one of a host's conditions.
func (h *Host) ComplaintOf(kind corev1.NodeConditionType) string {
	return ConditionOf(h.Node(), kind).Message
}

func (h *Host) Overwritten() string {
	h.Quiet()
	return ConditionOf(h.Node(), condition.WriteOverwritten.Type).Message
}

// Edit changes the DaemonSet web as a client does that reads it before.
func (h *Host) Edit(change func(*appsv1.DaemonSet)) {
	h.T.Helper()
	ds := h.DaemonSet("web").DeepCopy()
	change(ds)
	if _, err := h.Write(cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds, ResourceVersion: ds.ResourceVersion}); err != nil {
		h.T.Fatal(err)
	}
}

// ConfigMapOfSize returns a ConfigMap whose only value has size bytes.
func ConfigMapOfSize(name string, size int) *corev1.ConfigMap {
	return &corev1.ConfigMap{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "ConfigMap"}, ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Data: map[string]string{"a": strings.Repeat("x", size)},
	}
}

// StoreUnlimited stores objects as a release without limits does.
func (h *Host) StoreUnlimited(n int, object func(name string) manifest.Object) {
	h.T.Helper()
	if err := h.Do(func() error {
		var writes []cluster.Write
		for i := range n {
			w, err := h.Loop.Registry.PrepareWrite("old", object(fmt.Sprint("old-", i)))
			if err != nil {
				return err
			}
			writes = append(writes, w)
		}
		return h.Loop.Commit(writes)
	}); err != nil {
		h.T.Fatal(err)
	}
}

// ServiceOf returns the manifest of a Service. spec has more fields, in YAML's flow style.
func ServiceOf(name, spec string) string {
	return fmt.Sprintf("---\n{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {ports: [{name: http, port: 80}], %s}}\n", name, spec)
}

// TryApply is apply for one object. It returns the error.
func (h *Host) TryApply(text string) error {
	h.T.Helper()
	o := h.Objects(text)[0]
	ref := manifest.RefOf(o)
	_, exists := h.Loop.Cache.Get(objects.Resources[ref.Kind], ref.Namespace, ref.Name)
	manifest.Default(o)
	_, err := h.Write(cache.Write{Resource: objects.Resources[ref.Kind], Namespace: ref.Namespace, Name: ref.Name, Object: o, Create: !exists})
	return err
}

func (h *Host) Label(name, value string) error {
	ds := h.DaemonSet("web").DeepCopy()
	metav1.SetMetaDataLabel(&ds.ObjectMeta, name, value)
	_, err := h.Write(cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds})
	return err
}
