package filesync_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/filesync/pruner"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/prune"
	"github.com/picketd/picket/internal/testkit/longtest"
)

type gitFleet struct {
	*agenttest.Fleet
	doors []*agenttest.GitHost
}

func configMapOf(name string) string {
	return "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: " + name + "}, data: {a: b}}\n"
}

// webWith returns the DaemonSet web, which uses a ConfigMap.
func webWith(configMap string) string {
	return `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}}, template: {
  metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: "web:1", envFrom: [{configMapRef: {name: ` + configMap + `}}]}]}}}}
`
}

var webFile = "---\n" + webWith("settings") + configMapOf("settings")

// withGitFleet runs doors that all have base.yaml and web.yaml.
func withGitFleet(t *testing.T, doors int, run func(t *testing.T, f *gitFleet)) {
	t.Helper()
	agenttest.WithFleet(t, 0, func(t *testing.T, fleet *agenttest.Fleet) {
		f := &gitFleet{Fleet: fleet}
		for range doors {
			f.doors = append(f.doors, f.addGitHost(true))
		}
		f.Within(time.Minute, "all are ready", f.AllReady)
		f.put("base.yaml", configMapOf("base"))
		f.put("web.yaml", webFile)
		f.awaitWeb(true)
		run(t, f)
	})
}

func (f *gitFleet) addGitHost(door bool) *agenttest.GitHost {
	h := &agenttest.GitHost{FleetHost: f.Prepare(fmt.Sprintf("host-%02d", len(f.Hosts)+1), door)}
	h.Config.Manifests = f.T.TempDir()
	h.PeerHandler = func(a *agent.Agent) http.Handler {
		h.A = a
		a.PrepareManifests(slog.New(slog.NewTextHandler(&h.Audit, nil)))
		return a.PeerHandler()
	}
	f.Hosts = append(f.Hosts, h.FleetHost)
	h.Boot()
	scan(h)
	return h
}

func scan(h *agenttest.GitHost) {
	h.Must(h.A.Directory.ScanNow(h.T.Context()))
	h.After(time.Second)
}

func (f *gitFleet) put(name, text string) {
	for _, h := range f.doors {
		h.Set(name, text)
		scan(h)
	}
}

func (f *gitFleet) awaitWeb(runs bool) {
	f.T.Helper()
	f.Within(2*time.Minute, fmt.Sprintf("web runs: %t", runs), func() bool {
		return f.Everywhere(func(h *agenttest.FleetHost) bool { return (len(h.Running()) > 0) == runs })
	})
}

func has(h *agenttest.GitHost, key string) bool {
	o, ok := h.Loop.Store.Get(key)
	return ok && !o.Deleted
}

// expect sends a request, and compares the result with "object kept:Reason host!Blocker".
func expect(h *agenttest.GitHost, r prune.Request, want string) {
	h.T.Helper()
	r.User = "ana"
	result, err := h.A.Pruner.Prune(h.T.Context(), r)
	h.Must(err)
	var words []string
	for _, o := range result.Objects {
		words = append(words, o.Name)
		if exists := has(h, objects.Key(manifest.Ref(o.Ref))); exists != (r.DryRun || len(result.Blockers) > 0) {
			h.T.Errorf("%s exists: %t, after %+v", o.Ref, exists, result)
		}
	}
	for _, k := range result.Kept {
		words = append(words, k.Name+":"+k.Reason)
	}
	for _, b := range result.Blockers {
		words = append(words, b.Host+"!"+b.Reason)
	}
	if got := strings.Join(words, " "); got != want {
		h.T.Fatalf("got %q, want %q: %+v", got, want, result)
	}
}

func TestPruneRemovesTheDaemonAndRevertRestoresIt(t *testing.T) {
	for _, doors := range []int{1, 3} {
		withGitFleet(t, doors, func(t *testing.T, f *gitFleet) {
			first, last := f.doors[0], f.doors[doors-1]
			first.Apply(configMapOf("manual"))
			for range 2 {
				expect(first, prune.Request{}, "")
				for _, h := range f.doors {
					h.Set("web.yaml", "")
				}
				expect(first, prune.Request{DryRun: true, Rescan: true}, "settings web")
				first.Kill()
				first.Boot()
				scan(first)
				f.Within(time.Minute, "all are ready", f.AllReady)
				expect(first, prune.Request{DryRun: true}, "settings web")
				expect(last, prune.Request{}, "settings web")
				f.awaitWeb(false)
				expect(first, prune.Request{DryRun: true}, "")

				f.put("web.yaml", webFile)
				f.awaitWeb(true)
			}
			if !has(first, "ConfigMap/default/manual") || !has(first, "ConfigMap/default/base") {
				t.Error("another object was deleted")
			}
			if line := "user=ana verb=delete resource=daemonsets namespace=default name=web reason=prune file="; strings.Count(last.Audit.String(), line) != 2 {
				t.Errorf("the audit log is %s", &last.Audit)
			}
			if events := last.EventsOf("Pruned"); len(events) != 2 {
				t.Errorf("events: %v", events)
			}
			for _, h := range f.doors {
				scan(h)
				if events := append(h.EventsOf("ManifestOutdated"), h.EventsOf("Overwritten")...); len(events) > 0 || len(h.Loop.State.Dropped()) > 0 {
					t.Errorf("events: %v; dropped: %v", events, h.Loop.State.Dropped())
				}
			}
		})
	}
}

func TestPruneIsBlocked(t *testing.T) {
	longtest.SkipIfShort(t)
	withGitFleet(t, 2, func(t *testing.T, f *gitFleet) {
		a, b, plain := f.doors[0], f.doors[1], f.addGitHost(false)
		f.Within(time.Minute, "all are ready", f.AllReady)
		if _, err := plain.A.Pruner.Prune(t.Context(), prune.Request{}); !apierrors.IsForbidden(err) {
			t.Errorf("a plain host: %v", err)
		}
		plain.Kill() // that blocks nothing
		expectBlocked := func(reason string) {
			t.Helper()
			expect(a, prune.Request{}, "settings web host-02!"+reason)
			a.After(pruner.AutomaticQuiet)
			a.A.Pruner.PruneAutomatically(t.Context())
			if !has(a, agenttest.WebKey) {
				t.Fatalf("web was pruned automatically despite %s", reason)
			}
		}
		f.put("web.yaml", "")

		b.Set("base.yaml", "kind: [")
		expectBlocked(prune.InvalidFiles)
		b.Set("base.yaml", "")
		expect(a, prune.Request{}, "settings web base:StillInFile host-02!DirectoryEmpty")
		b.Set("base.yaml", configMapOf("base"))
		scan(b)
		scan(b) // forgets that base was dropped
		b.Must(os.Rename(b.Config.Manifests, b.Config.Manifests+".away"))
		expectBlocked(prune.DirectoryMissing)
		b.Must(os.Rename(b.Config.Manifests+".away", b.Config.Manifests))

		b.Kill()
		expectBlocked(prune.DoorUnreachable)
		b.Boot()
		f.Within(time.Minute, "both doors are ready", f.AllReady)
		expectBlocked(prune.DirectoryChanging) // it has not read its directory yet
		scan(b)

		f.put("base.yaml", "")
		expect(a, prune.Request{}, "base settings web host-01!DirectoryEmpty host-02!DirectoryEmpty")
		a.After(pruner.AutomaticQuiet)
		a.A.Pruner.PruneAutomatically(t.Context())
		expect(a, prune.Request{AllowEmpty: true}, "base settings web")
	})
}

// Each host deletes the exclusion of a host that has returned at its own time.
func TestPruneWorksRightAfterADoorHasReturned(t *testing.T) {
	withGitFleet(t, 3, func(t *testing.T, f *gitFleet) {
		first, second, last := f.doors[0], f.doors[1], f.doors[2]
		const exclusion = "Exclusion/default/web/host-03"
		f.put("old.yaml", configMapOf("old"))
		f.put("old.yaml", "")
		last.PowerCut()
		first.Apply(strings.Replace(webFile, "web:1", "web:2", 1))
		f.Within(10*time.Minute, "the update continues without the last door", func() bool { return has(second, exclusion) })
		last.Boot()
		scan(last)
		f.Within(time.Minute, "the first door has deleted the exclusion", func() bool {
			f.Must(first.Loop.Store.Forget())
			return !has(first, exclusion)
		})
		if !has(second, exclusion) {
			t.Fatal("the second door has deleted it too, so the doors do not differ")
		}
		expect(first, prune.Request{DryRun: true}, "old")
	})
}

func TestMovedFilesAreNotPruned(t *testing.T) {
	longtest.SkipIfShort(t)
	withGitFleet(t, 2, func(t *testing.T, f *gitFleet) {
		a, b := f.doors[0], f.doors[1]
		a.Kill()
		a.Config.ManifestsPrune = true
		a.Boot()
		f.Within(time.Minute, "both doors are ready", f.AllReady)
		scan(a)
		uid := a.DaemonSet("web").UID

		a.Set("web.yaml", "") // a slow rollout of a renamed file
		expect(a, prune.Request{}, "settings:StillInFile web:StillInFile")
		a.After(2 * pruner.AutomaticQuiet)
		b.Set("web.yaml", "")
		scan(b)
		a.After(pruner.AutomaticQuiet - pruner.Interval)
		f.put("shop.yaml", webFile)
		a.After(2 * pruner.AutomaticQuiet)
		expect(a, prune.Request{}, "")

		b.Set("shop.yaml", "")
		scan(b)
		a.After(time.Minute)
		a.Set("shop.yaml", "") // an editor replaces the only copy, at the moment of a request
		time.AfterFunc(time.Second, func() { _ = os.WriteFile(filepath.Join(a.Config.Manifests, "shop.yaml"), []byte(webFile), 0o600) })
		expect(a, prune.Request{}, "settings:StillInFile web:StillInFile")
		if now := a.DaemonSet("web").UID; now != uid {
			t.Fatal("web was recreated")
		}

		a.Set("shop.yaml", "")
		scan(a)
		a.After(pruner.AutomaticQuiet + pruner.Interval)
		f.awaitWeb(false)
		if !strings.Contains(a.Audit.String(), "user=picketd@host-01 verb=delete resource=daemonsets") {
			t.Errorf("the audit log is %s", &a.Audit)
		}
	})
}

// The files are on one door. Another door lists them, and deletes nothing by default.
func TestAnotherDoorListsDroppedObjects(t *testing.T) {
	withGitFleet(t, 1, func(t *testing.T, f *gitFleet) {
		other := f.addGitHost(true)
		f.Within(time.Minute, "all are ready", f.AllReady)
		f.put("web.yaml", "")
		other.After(2 * pruner.AutomaticQuiet)
		expect(other, prune.Request{DryRun: true}, "settings web")
	})
}

func TestPruneKeepsWhatIsUsedOrTakenOver(t *testing.T) {
	withGitFleet(t, 1, func(t *testing.T, f *gitFleet) {
		h := f.doors[0]
		onDelete := strings.Replace(webWith("next"), "spec: {selector", "spec: {updateStrategy: {type: OnDelete}, selector", 1)
		f.put("web.yaml", "---\n"+onDelete+configMapOf("next"))
		expect(h, prune.Request{}, "settings:InUse") // by the running revision
		h.Must(h.Delete(objects.ResourceDaemonSets, "default", "web"))
		expect(h, prune.Request{}, "settings")

		f.put("web.yaml", "---\n"+webWith("third")+configMapOf("third")+configMapOf("edited")+configMapOf("managed")+
			"---\n{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n")
		f.awaitWeb(true)
		restarted := h.DaemonSet("web").DeepCopy()
		restarted.Spec.Template.Annotations = map[string]string{"kubectl.kubernetes.io/restartedAt": "now"}
		_, err := h.Write(cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: restarted})
		h.Must(err)
		h.Apply(strings.Replace(configMapOf("edited"), "a: b", "a: c", 1))
		cached, _ := h.Loop.Cache.Get(objects.ResourceConfigMaps, "default", "managed")
		managed := cached.DeepCopyObject().(cache.Object) // as after a server-side apply
		managed.SetManagedFields([]metav1.ManagedFieldsEntry{{Manager: "helm", Operation: metav1.ManagedFieldsOperationApply}})
		_, err = h.Write(cache.Write{Resource: objects.ResourceConfigMaps, Namespace: "default", Name: "managed", Object: managed})
		h.Must(err)
		f.put("web.yaml", "")
		expect(h, prune.Request{}, "next third web shop:Namespace edited:ChangedByHand managed:ChangedByHand")
	})
}

func TestRemovingALeftoverFileEndsItsCondition(t *testing.T) {
	withGitFleet(t, 1, func(t *testing.T, f *gitFleet) {
		h := f.doors[0]
		h.Must(h.Delete(objects.ResourceDaemonSets, "default", "web"))
		h.After(filesync.OutdatedAfter)
		scan(h)
		message := agenttest.ConditionOf(h.Node(), manifest.ConditionOutdated).Message
		if !strings.Contains(message, "picket apply -f") || !strings.Contains(message, "remove or update the file") {
			t.Errorf("the message is %q", message)
		}
		f.put("web.yaml", "")
		if c := agenttest.ConditionOf(h.Node(), manifest.ConditionOutdated); c.Type != "" {
			t.Errorf("the condition remains: %+v", c)
		}
	})
}

func TestLosingTheDoorOfAMovedFilePrunesNothing(t *testing.T) {
	withGitFleet(t, 2, func(t *testing.T, f *gitFleet) {
		a, b := f.doors[0], f.doors[1]
		f.put("old.yaml", configMapOf("old"))
		for _, h := range f.doors { // one door after the other
			h.Set("old.yaml", "")
			scan(h)
			h.After(3 * pruner.Interval)
		}
		expect(a, prune.Request{}, "old")

		a.Set("web.yaml", "")
		scan(a)
		a.After(3 * pruner.Interval)
		b.Kill()
		a.Must(a.Delete(nodes.Resource, "", "host-02"))
		expect(a, prune.Request{}, "")
	})
}
